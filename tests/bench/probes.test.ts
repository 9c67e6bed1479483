/** The time that the probes add to each node's change. */

import { expect, test } from "vitest";
import { connectToLab } from "../../lab/connect.ts";
import { allProbes } from "../../lib/rollout/model/conditions.ts";
import { findRequiredProbes } from "../../lib/rollout/probes/required.ts";
import { Lab, nodes, root, virtualIpPatch } from "../e2e/lab.ts";
import { measureSeconds, median, report } from "./measure.ts";

const defaultMinReadySeconds = 30;

test("the probes of a control plane node", async () => {
  const settings = {
    endpoint: "https://10.164.0.8:6443",
    nodes: nodes("probes", "10.164.0", { controlPlane: 1, workers: 0 }),
  };
  const lab = await Lab.start("probes", settings, { files: virtualIpPatch("10.164.0.8") });
  await lab.upWithoutCheck();
  const { context, node } = await connectToLab({ folder: lab.folder, stack: "lab", project: root });
  const { active } = await context.talos.configs(node.address);

  // Without peers, the pod network's probe starts its server on the node itself.
  const probed = { node, config: active, peers: [], isReady: true };
  // Without a mirror, the egress probe looks up the external name.
  const applicable = allProbes.filter((type) => type !== "ExternalNamesResolve");
  const probe = async () =>
    expect(await findRequiredProbes(context, probed, {})).toEqual(applicable);
  const samples: number[] = [];
  for (let round = 0; round < 9; round++) samples.push(await measureSeconds(probe));

  // They run twice. The second run is inside minReadySeconds, unless that is shorter. The lab runs
  // no container, so a real node adds the start of a sandbox and one request to a registry.
  const seconds = median(samples);
  report("all probes of one node, in the lab", `${seconds.toFixed(2)} s`);
  report("  added to a change, at most (minReadySeconds: 0)", `${(2 * seconds).toFixed(2)} s`);
  report(
    "  share of minReadySeconds' default (target: 0.10)",
    (seconds / defaultMinReadySeconds).toFixed(3),
  );
});
