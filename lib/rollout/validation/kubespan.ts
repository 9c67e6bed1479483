/** Refuses a new cluster secret while the nodes talk through KubeSpan. */

import { usesKubeSpan } from "../../machine-config/network.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import { docLink } from "../../util/paths.ts";
import { type Finding, refusal } from "../model/finding.ts";
import type { RunningNode } from "../observe/running.ts";
import { edit } from "../stop/remedy.ts";

const secretIn = (config: string) => readSetting(documentsIn(config), "clusterSecret");

/**
 * KubeSpan finds its peers in discovery entries that the cluster secret encrypts. Nodes with
 * different secrets lose each other, and Talos's discovery client crashes on the old entries even
 * after all nodes have the new secret. So no order of changes is safe, and there is no override.
 */
export function findRotationUnderKubeSpan(running: readonly RunningNode[]): Finding[] {
  const active = running.map(({ observedNode }) => observedNode.active);
  const changed = running.filter(
    ({ node, observedNode }) =>
      !node.paused && secretIn(observedNode.active) !== secretIn(node.machineConfig),
  );
  // If the secrets already differ, the nodes only find each other again once they agree.
  if (changed.length === 0 || new Set(active.map(secretIn)).size > 1) return [];
  if (![...active, ...changed.map(({ node }) => node.machineConfig)].some(usesKubeSpan)) return [];
  return [
    refusal(
      "kubespan-secret",
      "A new cluster.secret would cut the nodes off from each other, because they use KubeSpan",
      edit(
        "Keep the old secret, and turn KubeSpan off in an earlier run. See " +
          `${docLink("guides/rotate-credentials.md#rotate-a-token-or-the-cluster-secret")}.`,
      ),
    ),
  ];
}
