/** This repository's stacks come up with all patches applied, and a second run changes nothing. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { inc } from "semver";
import { expect, onTestFinished, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { readStackFile } from "../../lib/config/settings.ts";
import { expectAdoptedAfterStateLoss } from "./assertions.ts";
import { Lab, type LabNode, root, step } from "./lab.ts";
import { findLabProcesses } from "./processes.ts";
import { upgradeDespiteFaults } from "./scenarios/faults.ts";
import { TrafficClient } from "./traffic-client.ts";

const documents = (text: string) =>
  (parseAllDocuments(text) as { toJS(): Record<string, unknown> }[]).map((document) =>
    document.toJS(),
  );

/** Checks that a control plane node's config has every value that the patches in `folder` set. */
async function expectPatches(lab: Lab, folder: string, address: string): Promise<void> {
  const config = documents(await lab.machineConfig(address));
  const files = readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }).filter(
    (file) => /^(global|controller)\/.*\.yaml$/.test(file),
  );
  expect(files).not.toEqual([]);
  for (const file of files) {
    for (const patch of documents(readFileSync(join(root, folder, file), "utf8"))) {
      const target = config.find(({ kind, name }) => kind === patch.kind && name === patch.name);
      expect(target, file).toMatchObject(patch);
    }
  }
}

test("Pulumi.phoebe.yaml runs one node behind a Cilium load balancer", async () => {
  const { talosVersion, kubernetesVersion } = readStackFile(root, "Pulumi.phoebe.yaml");
  const older = { talosVersion: "v1.13.3", kubernetesVersion: "v1.36.3" };
  const lab = await Lab.start("phoebe", older, { stack: "phoebe" });
  await step("it comes up on older versions", () => lab.upWithoutCheck());
  await lab.writeCredentials();
  const client = new TrafficClient(lab.read("kubeconfig.phoebe"));
  await client.start();
  onTestFinished(async () => void (await client.stop()));
  await lab.configure({ talosVersion, kubernetesVersion });
  await step("it is upgraded to its declared versions", () => lab.up());
  expect(await client.stop(), "lost writes").toEqual([]);
  expect(client.acknowledged.length).toBeGreaterThan(10);
  expect(await lab.machine("phoebe-k-ctrl-01")).toMatchObject({ talosVersion, upgrades: 1 });
  await lab.writeCredentials();
  // The stack's node is at 10.60.0.10 and its endpoint at 10.80.0.8. The lab maps 10.x to 127.x.
  await expectPatches(lab, "patches", "10.60.0.10");
  expect(lab.read("kubeconfig.phoebe")).toContain("https://127.80.0.8:6443");
  await lab.kubectl("--server=https://127.60.0.10:6443", "get", "servicemonitors");
  const service = await lab.kubectl(
    "--server=https://127.60.0.10:6443",
    "get",
    "service",
    "kube-apiserver",
    "--namespace=kube-system",
    "--output=json",
  );
  expect(JSON.parse(service)).toMatchObject({
    status: { loadBalancer: { ingress: [{ ip: "10.80.0.8" }] } },
  });
  expect(findLabProcesses(lab, "--enable-aggregator-routing=true")).not.toEqual([]);
  await step("adopts the cluster after the state is lost", () => expectAdoptedAfterStateLoss(lab));
});

test("Pulumi.homelab.yaml runs two architectures, and is upgraded despite faults", async () => {
  const lab = await Lab.start("homelab", {}, { stack: "homelab" });
  await step("homelab comes up", () => lab.up());
  await lab.writeCredentials();
  await expectPatches(lab, "stacks/homelab/patches", "192.168.1.103");
  expect(await lab.nodeStatuses()).toEqual({ intel: "Ready", m1: "Ready", ryzen: "Ready" });

  const { nodes, talosVersion } = readStackFile(root, "Pulumi.homelab.yaml");
  await upgradeDespiteFaults(lab, nodes as LabNode[], `v${inc(String(talosVersion), "patch")}`);
});
