import { expect, test } from "vitest";
import { findDependents } from "../../../cli/cluster-state.ts";

test("findDependents lists the user's resources that depend on the cluster", () => {
  const resource = (type: string, name: string) => ({
    type,
    urn: `urn:pulumi:a::b::${type}::${name}`,
  });
  const machine = resource("proxmox:Vm", "vm");
  const cluster = { ...resource("phoebe:index:TalosCluster", "home"), dependencies: [machine.urn] };
  const child = { ...resource(`${cluster.type}$talos:Kubeconfig`, "admin"), parent: cluster.urn };
  const provider = {
    ...resource("pulumi:providers:kubernetes", "user-provider"),
    dependencies: [child.urn],
  };
  const object = { ...resource("kubernetes:ConfigMap", "app"), provider: `${provider.urn}::1` };

  expect(findDependents([machine, cluster, child, provider, object], cluster.urn)).toEqual([
    "user-provider (pulumi:providers:kubernetes)",
    "app (kubernetes:ConfigMap)",
  ]);
});
