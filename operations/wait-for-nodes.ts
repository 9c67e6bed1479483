/**
 * Waits until every declared node is Ready, and every control plane node has a vote in etcd.
 * Before others have installed the network of a new cluster it is enough that all nodes have joined.
 */
import { isMemberOf, membersBy } from "./etcd.ts";
import { hasNetwork } from "./health.ts";
import { anyApiServer, findNode, whyNotReady } from "./kubernetes.ts";
import { uncordon } from "./marks.ts";
import { run, type ScriptInput } from "./run.ts";
import type { NodeInput } from "./talos.ts";
import { NotYet, nameOf, waitFor } from "./wait.ts";

export interface WaitForNodesInput extends ScriptInput {
  readonly nodes: readonly (NodeInput & { readonly generation: number })[];
  /** Neither Talos nor a release brings the network, so that a new cluster may have none yet. */
  readonly mayLackNetwork?: boolean;
  /** The releases and objects that are declared. It only remembers them: a preview names those that no longer are. */
  readonly apps: readonly string[];
}

run<WaitForNodesInput>(async ({ nodes, mayLackNetwork }, talos) => {
  const [first] = nodes.filter(({ role }) => role === "controlplane");
  if (!first) return "No control plane node is declared.";
  const isReady = await waitFor(
    "all nodes to be Ready",
    async () => {
      const kubernetes = await anyApiServer(talos, first);
      const known = await kubernetes.nodes();
      const members = await membersBy(talos, first.address);
      const canBeReady = !mayLackNetwork || (await hasNetwork(kubernetes));
      const problems = nodes.flatMap((node) => {
        const found = findNode(known, node);
        const why = found ? canBeReady && whyNotReady(found) : "it has not joined the cluster yet";
        if (why) return [`${nameOf(node)}: ${why}`];
        const votes = members.some((member) => !member.learner && isMemberOf(node, member));
        return node.role === "worker" || votes
          ? []
          : [`${nameOf(node)}: it has no vote in etcd yet`];
      });
      // The first installation of one that has not joined may have been interrupted.
      const missing = nodes.filter((node) => !findNode(known, node));
      for (const node of missing) {
        if ((await talos.identify(node)) === "maintenance") {
          await talos.installed(node.address);
          continue;
        }
        const notInstalled = await talos.whyNotInstalled(node.address);
        if (notInstalled) throw new NotYet(`${nameOf(node)}: ${notInstalled}`);
      }
      if (problems.length > 0) throw new NotYet(problems.join("; "));
      // One that was drained and came back with an empty disk is still cordoned.
      for (const node of known.filter((one) => nodes.some((declared) => findNode([one], declared))))
        await uncordon(kubernetes, node);
      return canBeReady;
    },
    {
      remedy:
        "See talosctl service on those nodes, and the pods of the network plugin: kubectl -n kube-system get pods -o wide.",
    },
  );
  const all = nodes.length === 1 ? "The node is" : `All ${nodes.length} nodes are`;
  return isReady
    ? `${all} Ready.`
    : `${all} there, and will be Ready once you install a network: this stack has none.`;
});
