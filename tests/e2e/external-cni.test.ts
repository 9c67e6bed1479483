/** phoebe has the nodes, and somebody else has all that runs on them. */
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { Lab, nodes, step } from "./lab.ts";

test("a stack without any release comes up and is upgraded", async () => {
  const lab = await Lab.start("own-network", {
    endpoint: "https://10.151.0.11:6443",
    nodes: nodes("own", "10.151.0", 1, 1),
    apps: [],
  });
  await step("a new cluster waits for no network that nobody declares", async () => {
    expect((await lab.up()).text).toContain("will be Ready once you install a CNI");
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ "own-c1": "NotReady", "own-w1": "NotReady" });
  });

  await step("its owner installs one", async () => {
    const labels = { app: "network" };
    const spec = {
      ...{
        hostNetwork: true,
        tolerations: [{ operator: "Exists" }],
        containers: [{ name: "network", image: "example/network:v1" }],
      },
      volumes: [{ name: "cni", hostPath: { path: "/etc/cni/net.d" } }],
    };
    const daemonSet = {
      selector: { matchLabels: labels },
      template: { metadata: { labels }, spec },
    };
    const metadata = { name: "network", namespace: "kube-system" };
    lab.write(
      "network.yaml",
      stringify({ apiVersion: "apps/v1", kind: "DaemonSet", metadata, spec: daemonSet }),
    );
    await lab.kubectl("apply", "--filename", lab.path("network.yaml"));
    await expect
      .poll(() => lab.nodeStatuses(), { timeout: 60_000 })
      .toEqual({ "own-c1": "Ready", "own-w1": "Ready" });
  });

  await step("another Talos", async () => {
    await lab.configure({ talosVersion: "v1.14.2" });
    await lab.up();
    expect((await lab.machines()).map(({ talosVersion }) => talosVersion)).toEqual([
      "v1.14.2",
      "v1.14.2",
    ]);
    const status = await lab.spawn("phoebe", ["status"]);
    expect(status.exitCode, status.all).toBe(0);
  });

  await step("taken over without its state", () => lab.expectAdoptedAfterStateLoss());
});
