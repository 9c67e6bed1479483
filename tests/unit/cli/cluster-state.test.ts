import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { findClusterInState, findDependents } from "../../../cli/cluster-state.ts";
import { cliProject } from "./phoebe.ts";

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

test("Pulumi forgets only the cluster of the specified stack, and destroys nothing", async () => {
  const resources = [
    { type: "proxmox:Vm", urn: "urn:vm" },
    { type: "phoebe:index:TalosCluster", urn: "urn:cluster" },
  ];
  const pulumi = `echo "$*" >> "$0.calls"; echo '${JSON.stringify({ deployment: { resources } })}'`;
  const { root } = cliProject({}, { pulumi });
  vi.stubEnv("PATH", join(root, "bin"));
  onTestFinished(() => void vi.unstubAllEnvs());
  await (await findClusterInState("home")).forget();
  expect(readFileSync(join(root, "bin/pulumi.calls"), "utf8").trim().split("\n")).toEqual([
    "stack export --show-secrets --non-interactive --stack home",
    "state delete urn:cluster --target-dependents --force --yes --non-interactive --stack home",
  ]);
});
