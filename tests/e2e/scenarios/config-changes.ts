/** Config changes on a running cluster. One that breaks a node never reaches the next node. */

import { expect } from "vitest";
import { exitCodes } from "../../../cli/exit-codes.ts";
import { oneLine } from "../assertions.ts";
import { type Lab, step } from "../lab.ts";
import { killUpAt } from "../processes.ts";

/** Needs the nodes first-c1 to first-c3 and first-w1, and `talosContract` v1.13. */
export async function changeConfigs(lab: Lab): Promise<void> {
  const [c2, w1] = [await lab.machine("first-c2"), await lab.machine("first-w1")];
  const boots = async () => (await lab.machines()).map((machine) => machine.boots);
  const before = await boots();

  await step("a label and the API server's arguments change without a reboot", async () => {
    lab.write("patches/global/labels.yaml", "machine: { nodeLabels: { zone: a } }\n");
    lab.write(
      "patches/controller/api.yaml",
      'cluster: { apiServer: { extraArgs: { max-requests-inflight: "401" } } }\n',
    );
    await lab.upWithoutCheck();
    expect(await boots()).toEqual(before);
    expect(
      (await lab.kubectl("get", "nodes", "--selector=zone=a", "--output=name")).trim().split("\n"),
    ).toHaveLength(4);
    const pods = await lab.kubectl(
      "get",
      "pods",
      "--namespace=kube-system",
      "--selector=k8s-app=kube-apiserver",
      "--output=json",
    );
    expect(pods.match(/max-requests-inflight=401/g)?.length).toBeGreaterThanOrEqual(3);
  });

  await step("an invalid API server argument stays on one node, even after a kill", async () => {
    lab.write(
      "patches/controller/api.yaml",
      'cluster: { apiServer: { extraArgs: { no-such-argument: "1" } } }\n',
    );

    await killUpAt(lab, /first-c1 .* to be healthy/);
    expect(oneLine(await lab.expectUpFails(30))).toMatch(
      /first-c1 .* failed verification.*kube-apiserver/,
    );
    expect(await lab.machineConfig(c2.address)).not.toContain("no-such-argument");
  });

  await step("reverting that edit repairs the node", async () => {
    lab.write(
      "patches/controller/api.yaml",
      'cluster: { apiServer: { extraArgs: { max-requests-inflight: "401" } } }\n',
    );
    await lab.upWithoutCheck();
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready", "Ready"]);
    await lab.expectHealthy();
  });

  await step("a manual change is previewed, repaired and then unchanged", async () => {
    await lab.talosctl(
      w1.address,
      "patch",
      "machineconfig",
      "--mode=no-reboot",
      "--patch",
      "machine: { sysctls: { vm.swappiness: '10' } }",
    );
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      exitCodes.different,
      expect.stringContaining("machine.sysctls.vm.swappiness"),
    ]);
    expect(await lab.run("pulumi", "up", "--yes", "--non-interactive")).toMatch(
      /first-w1 +config: applied live\s+machine.sysctls.vm.swappiness: "10" → \(unset\)/,
    );
    await lab.expectEmptyPreview();
    await lab.expectHealthy();
  });
}
