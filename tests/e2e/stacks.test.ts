/** The stacks of this project come up with every patch in force, and a second run changes nothing. */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { readStackFile } from "../../config/load.ts";
import { Client } from "./client.ts";
import { Lab, root, step } from "./lab.ts";

const documents = (text: string) =>
  (parseAllDocuments(text) as { toJS(): Record<string, unknown> }[]).map((document) =>
    document.toJS(),
  );

/** Each value that a patch sets, on the machine. */
async function expectPatches(lab: Lab, folder: string, address: string): Promise<void> {
  const config = documents(
    await lab.talosctl(address, "get", "machineconfig", "v1alpha1", "--output=jsonpath={.spec}"),
  );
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

test("phoebe: one node, and an endpoint that Cilium holds", async () => {
  const { talosVersion, kubernetesVersion } = readStackFile(root, "Pulumi.phoebe.yaml");
  const older = { talosVersion: "v1.13.3", kubernetesVersion: "v1.36.3" };
  const lab = await Lab.start("phoebe", older, { stack: "phoebe" });
  await step("phoebe comes up on older versions", () => lab.up());
  await lab.writeCredentials();
  const client = new Client(lab.read("kubeconfig.phoebe"));
  await client.begin();
  onTestFinished(async () => void (await client.end()));
  await lab.configure({ talosVersion, kubernetesVersion });
  await step("it is upgraded to those that it declares", () => lab.up());
  expect(await client.end(), "confirmed writes that are lost").toEqual([]);
  expect(client.confirmed.length).toBeGreaterThan(10);
  expect(await lab.machine("phoebe-k-ctrl-01")).toMatchObject({ talosVersion, upgrades: 1 });
  await lab.writeCredentials();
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
  const running = execFileSync("ps", ["-eo", "args"], { encoding: "utf8" })
    .split("\n")
    .filter((line) => /kube-apiserver.*127\.60\.0\.10/.test(line));
  expect(running.join()).toContain("--enable-aggregator-routing=true");
  await lab.expectNoChanges();
  await step("with its state lost, the cluster is taken over as it is", () =>
    lab.expectAdoptedAfterStateLoss(),
  );
});

test("homelab: three machines of two architectures, each control plane and worker", async () => {
  const lab = await Lab.start("homelab", {}, { stack: "homelab" });
  await step("homelab comes up", () => lab.up());
  await lab.writeCredentials();
  await expectPatches(lab, "stacks/homelab/patches", "192.168.1.103");
  expect(await lab.nodeStatuses()).toEqual({ intel: "Ready", m1: "Ready", ryzen: "Ready" });
  await lab.expectNoChanges();
  await step("with its state lost, the cluster is taken over as it is", () =>
    lab.expectAdoptedAfterStateLoss(),
  );
});
