/** Config changes on a running cluster. */

import { expect } from "vitest";
import { exitCodes } from "../../../cli/exit-codes.ts";
import { type Lab, step } from "../lab.ts";

/** Needs the nodes first-c1 to first-c3 and first-w1, and `talosContract` v1.13. */
export async function changeConfigs(lab: Lab): Promise<void> {
  const w1 = await lab.machine("first-w1");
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
