/** phoebe manages only the nodes. The user installs the CNI and all apps. */
import { expect, test } from "vitest";
import { oneLine } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, step } from "./lab.ts";

test("a stack without apps comes up, and a second stack cannot take it over", async () => {
  const declared = nodes("own", "10.151.0", { controlPlane: 1, workers: 1 });
  const lab = await Lab.start("external-cni", {
    endpoint: "https://10.151.0.11:6443",
    nodes: declared,
    apps: [],
  });
  await step("pulumi up does not wait for an undeclared CNI", async () => {
    expect((await lab.up()).text).toContain("will be Ready once you install a CNI");
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ "own-c1": "NotReady", "own-w1": "NotReady" });
  });

  await step("the nodes become Ready once the user installs a CNI", async () => {
    const daemonSet = workload("DaemonSet", "network", {
      hostNetwork: true,
      tolerations: [{ operator: "Exists" }],
      volumes: [{ name: "cni", hostPath: { path: "/etc/cni/net.d" } }],
    });
    await lab.apply({ ...daemonSet, metadata: { name: "network", namespace: "kube-system" } });
    await expect
      .poll(() => lab.nodeStatuses(), { timeout: 60_000 })
      .toEqual({ "own-c1": "Ready", "own-w1": "Ready" });
  });

  await step("a second stack with the same secrets stops at the first one's etcd", async () => {
    const second = nodes("twin", "10.152.0", { controlPlane: 1 });
    await lab.configure({ endpoint: "https://10.152.0.11:6443", nodes: [...declared, ...second] });
    // The second stack has the same secrets, an empty state and a machine on the same network.
    await lab.configure({ nodes: second });
    await lab.deleteState();
    expect(oneLine(await lab.expectUpFails())).toMatch(
      /etcd has members that are not declared here.*: own-c1/,
    );
  });
});
