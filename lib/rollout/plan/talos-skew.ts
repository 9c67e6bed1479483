/** Limits how far pausing or pinning nodes may spread the control plane's Talos versions. */
import { minorOf } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { mayHaveJoined, nodeObjectOf, type Observed } from "../observe/observe.ts";

/**
 * Returns the Talos version that a cluster member runs. For an unreachable node, this is the
 * version that its kubelet reported last.
 */
export function runningTalosVersion(node: NodeSpec, observed: Observed): string | undefined {
  const observedNode = observed.nodes.get(node.hostname);
  if (observedNode?.state === "configured")
    return mayHaveJoined(observedNode) ? observedNode.talosVersion : undefined;
  if (observedNode?.state !== "unreachable") return undefined;
  return /^Talos \((v.+)\)$/.exec(nodeObjectOf(observed, node)?.status.nodeInfo.osImage ?? "")?.[1];
}

/**
 * Refuses Talos versions that would put the control plane nodes too far apart. Each minor version
 * of Talos may bring a new minor version of etcd, which limits their skew.
 */
export function findTalosSkewRefusals(nodes: readonly NodeSpec[], observed: Observed): string[] {
  const controlPlane = nodes.filter(isControlPlane);
  const members = controlPlane.flatMap((node) => {
    const version = runningTalosVersion(node, observed);
    return version ? [{ ...node, version }] : [];
  });
  const newestDeclaredMinor = Math.max(
    ...controlPlane.map(({ talosVersion }) => minorOf(talosVersion)),
  );
  const leftBehind = members.filter(
    ({ paused, version }) => paused && newestDeclaredMinor - minorOf(version) > 1,
  );

  // Existing members are upgraded before a new one is installed, so compare with the versions that
  // they will have by then.
  const oldestMemberMinor = Math.min(
    ...members.map(({ version, talosVersion, paused }) =>
      Math.max(minorOf(version), paused ? 0 : minorOf(talosVersion)),
    ),
  );
  const tooOld = controlPlane.filter(
    ({ hostname, paused, talosVersion }) =>
      observed.nodes.get(hostname)?.state === "maintenance" &&
      !paused &&
      members.length > 0 &&
      minorOf(talosVersion) < oldestMemberMinor,
  );
  return [
    ...leftBehind.map(
      ({ hostname, version }) =>
        `${hostname} is paused at Talos ${version}, and would fall more than one minor version ` +
        "behind the other control plane nodes. Upgrade it first",
    ),
    ...tooOld.map(
      ({ hostname, talosVersion }) =>
        `${hostname} cannot join etcd with Talos ${talosVersion}, an older minor version than ` +
        "that of all members. Raise its talosVersion",
    ),
  ];
}
