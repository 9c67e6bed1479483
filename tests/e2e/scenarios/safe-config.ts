/** Edits that crash the API server, or that would lock the user out. */

import { expect } from "vitest";
import { oneLine } from "../assertions.ts";
import { configDocument } from "../fixtures.ts";
import { type Lab, step } from "../lab.ts";

/** Needs the nodes plan-c1 and plan-w1, and `talosContract` v1.14. It leaves both switched off. */
export async function makeBadEdits(lab: Lab): Promise<void> {
  const { address, boots } = await lab.machine("plan-w1");
  const edit = (...documents: string[]) =>
    lab.write("patches/worker/edit.yaml", documents.join("---\n"));
  const workerConfig = () => lab.machineConfig(address);
  const original = await workerConfig();

  await step("an edit that cuts the connection is reverted", async () => {
    const portSelector = { ports: [50000], protocol: "tcp" };
    const ingress = [{ subnet: "198.51.100.0/24" }];
    edit(configDocument("NetworkRuleConfig", { name: "apid", portSelector, ingress }));
    expect(oneLine(await lab.expectUpFails(20))).toMatch(
      /plan-w1 .* has reverted to its previous config/,
    );
    expect(await workerConfig()).toBe(original);
    expect(await lab.machine("plan-w1")).toMatchObject({ boots });
  });

  await step("a valid edit of network, environment, labels and taints is applied", async () => {
    edit(
      configDocument("ResolverConfig", { nameservers: [{ address: "127.0.0.53" }] }),
      configDocument("EnvironmentConfig", { variables: { A: "b" } }),
      configDocument("KubeNodeConfig", {
        labels: { "node-role.kubernetes.io/gpu": "" },
        // NoSchedule on the only worker would leave no node for an ordinary pod.
        taints: { gpu: "true:PreferNoSchedule" },
      }),
    );
    expect((await lab.up()).text).toMatch(/trying the config on plan-w1[\s\S]*rebooting plan-w1/);
    const taints = await lab.kubectl(
      "get",
      "nodes",
      "--selector=node-role.kubernetes.io/gpu",
      "--output=jsonpath={..taints[*].key}",
    );
    expect(taints).toContain("gpu");
  });

  await step("an edit that crashes the only API server is rolled back", async () => {
    lab.write(
      "patches/controller/api.yaml",
      configDocument("KubeAPIServerConfig", { extraArgs: { "no-such-flag": "1" } }),
    );
    expect(oneLine(await lab.expectUpFails(600))).toMatch(
      /was rolled back.*kube-apiserver failed: .*unknown flag: --no-such-flag/,
    );
  });

  await step("without access to the cluster, a preview compares with Pulumi's state", async () => {
    for (const name of ["plan-c1", "plan-w1"]) await lab.power(name, "off");
    const preview = await lab.preview();
    expect(preview).toMatch(
      /compared with the last recorded run.*\s+plan-c1 +config: .*\s+KubeAPIServerConfig.extraArgs/,
    );
  });
}
