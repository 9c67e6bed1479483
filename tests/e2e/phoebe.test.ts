/**
 * The stack `phoebe`: one node behind a Cilium load balancer. It is upgraded to its committed
 * versions, and then goes through everything that one node can show.
 */
import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { exitCodes } from "../../cli/exit-codes.ts";
import { readStackFile } from "../../lib/config/settings.ts";
import { expectAdoptedAfterStateLoss, expectPatches } from "./assertions.ts";
import { Lab, root, step } from "./lab.ts";
import { findLabProcesses } from "./processes.ts";
import { stopUsingPhoebe } from "./scenarios/leave.ts";
import { olderKubernetes } from "./versions.ts";

const hostname = "phoebe-k-ctrl-01";

test("phoebe is upgraded, repaired, adopted, reset and created again", async () => {
  const { talosVersion, kubernetesVersion } = readStackFile(root, "Pulumi.phoebe.yaml");
  const older = { talosVersion: "v1.13.3", kubernetesVersion: olderKubernetes };
  const lab = await Lab.start("phoebe", older, { stack: "phoebe" });
  const configMaps = () => lab.kubectl("get", "configmaps", "--output=name");

  await step("it comes up on older versions", () => lab.upWithoutCheck());
  await lab.writeCredentials();
  await lab.kubectl("create", "configmap", "old");

  await step("it is upgraded to its declared versions, and keeps its data", async () => {
    await lab.configure({ talosVersion, kubernetesVersion });
    await lab.up();
    expect(await lab.machine(hostname)).toMatchObject({ talosVersion, upgrades: 1 });
    expect(await lab.kubectl("get", "--raw=/version")).toContain(kubernetesVersion);
    expect(await configMaps()).toContain("configmap/old");
  });

  await step("a manual change is previewed and repaired", () => repairDrift(lab));
  await step("replacing every Pulumi resource changes no node", () => replaceResources(lab));
  await step("adopts the cluster after the state is lost", () => expectAdoptedAfterStateLoss(lab));

  await step("without a terminal, phoebe reset needs --yes", async () => {
    const { exitCode, all } = await lab.spawn("phoebe", ["reset"]);
    expect(exitCode).toBe(1);
    expect(all).toMatch(/Cluster phoebe.*phoebe-k-ctrl-01.*erases \/dev\/nvme0n1.*--yes/s);
  });

  await step("phoebe reset wipes the node, and keeps the snapshots and a new one", async () => {
    const snapshots = (pattern: string) => globSync(`backups/${pattern}`, { cwd: lab.folder });
    const before = snapshots("*.db");
    expect(before.join()).toContain(`before-talos-${talosVersion}`);
    await lab.run("phoebe", "reset", "--yes");
    expect(await lab.machine(hostname)).toMatchObject({ stage: "maintenance" });
    expect(snapshots("phoebe-reset-*/*.db")).toHaveLength(before.length + 1);
  });

  await step("pulumi up creates an empty cluster from the committed files", async () => {
    await lab.up();
    expect(await configMaps()).not.toContain("configmap/old");
    await expectAsDeclared(lab);
  });
  await step("the cluster can be managed without phoebe", () => stopUsingPhoebe(lab, hostname));
});

async function expectAsDeclared(lab: Lab): Promise<void> {
  expect(await lab.nodeStatuses()).toEqual({ [hostname]: "Ready" });
  await expectPatches(lab, "patches", hostname);
  expect(findLabProcesses(lab, "--enable-aggregator-routing=true")).not.toEqual([]);
  await lab.kubectl("get", "servicemonitors");

  // The stack's endpoint is at 10.80.0.8. The lab maps 10.x to 127.x.
  expect(lab.read("kubeconfig.phoebe")).toContain("https://127.80.0.8:6443");
  const service = await lab.kubectl("get", "service/kube-apiserver", "-nkube-system", "-ojson");
  expect(JSON.parse(service)).toMatchObject({
    status: { loadBalancer: { ingress: [{ ip: "10.80.0.8" }] } },
  });
}

async function repairDrift(lab: Lab): Promise<void> {
  const { address, boots } = await lab.machine(hostname);
  const byHand = "machine: { sysctls: { vm.swappiness: '10' } }";
  await lab.talosctl(address, "patch", "machineconfig", "--mode=no-reboot", "--patch", byHand);
  const status = await lab.spawn("phoebe", ["status"]);
  expect([status.exitCode, status.all]).toEqual([
    exitCodes.different,
    expect.stringContaining("machine.sysctls.vm.swappiness"),
  ]);
  expect(await lab.run("pulumi", "up", "--yes", "--non-interactive")).toMatch(
    /ctrl-01 +config: applied live\s+machine.sysctls.vm.swappiness: "10" → \(unset\)/,
  );
  await lab.expectEmptyPreview();
  await lab.expectHealthy();
  expect(await lab.machine(hostname)).toMatchObject({ boots });
}

async function replaceResources(lab: Lab): Promise<void> {
  const before = await lab.machines();
  const urns = (await lab.run("pulumi", "stack", "--show-urns")).match(/urn:\S+/g) ?? [];
  expect(urns.length).toBeGreaterThan(15);
  await lab.run("pulumi", "state", "unprotect", "--all", "--yes");
  // Components cannot be replaced, and Pulumi refuses to replace a deployed release.
  const skipped = /pulumi:pulumi:Stack|phoebe:index:\w+::|:Release::/;
  const replaceable = urns.filter((urn) => !skipped.test(urn));
  await lab.run("pulumi", "state", "taint", ...replaceable, "--yes");
  expect((await lab.up()).changes.replaced).toBe(replaceable.length);
  expect(await lab.machines()).toEqual(before);
  expect(await lab.nodeStatuses()).toEqual({ [hostname]: "Ready" });
}
