/** Holds the lab to the Talos contract, through real talosctl and without Pulumi. */
import { test, vi } from "vitest";
import { connectToLab } from "../../lab/connect.ts";
import { declare } from "../../lib/rollout/declare.ts";
import type { NodeSpec } from "../../lib/rollout/model/declared.ts";
import { contract } from "../talos-contract/contract.ts";
import {
  initialVersions,
  patchMainDocument,
  type Subject,
  simulatedVersions,
} from "../talos-contract/subject.ts";
import { Lab, nodes, root, step } from "./lab.ts";

test("the lab keeps the Talos contract", async () => {
  const lab = await Lab.start("talos-contract", {
    ...initialVersions,
    endpoint: "https://10.175.0.11:6443",
    nodes: nodes("contract", "10.175.0", { controlPlane: 3, workers: 1 }),
  });
  // Nothing installs the default Cilium here. Without it, Talos deploys Flannel.
  lab.remove("apps/kube-system");
  const { stack, context } = await connectToLab({
    folder: lab.folder,
    stack: "lab",
    project: root,
  });
  const body = stack.nodes[0]?.schematic.text;
  await fetch(`${stack.imageFactoryUrl}/schematics`, { method: "POST", body });
  const [c1, c2, c3, w1] = declare(stack).nodes as [NodeSpec, NodeSpec, NodeSpec, NodeSpec];

  const subject: Subject = {
    c1,
    c2,
    c3,
    w1,
    talos: context.talos,
    folder: lab.folder,
    versions: simulatedVersions,
    configWith: patchMainDocument,
    power: ({ hostname }, state) => lab.power(hostname, state),
    async withoutRegistry({ hostname }, during) {
      await lab.fault(hostname, "refuse-pull");
      await during();
      await lab.fault(hostname, "clear");
    },
    eventually: (attempt) => vi.waitFor(attempt, { timeout: 300_000, interval: 500 }),
  };
  for (const [title, check] of contract) await step(title, () => check(subject));
});
