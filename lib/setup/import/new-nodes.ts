/** Makes the shared patches of an import valid for nodes that are added later. */
import { dirname } from "node:path";
import { plainSchematic } from "../../clients/talos/api.ts";
import { patchFoldersOf } from "../../config/machines/patch-files.ts";
import { type ParsedPatch, withBasePatch } from "../../config/machines/patches.ts";
import { fillConfig, renderConfigs } from "../../config/machines/render.ts";
import { installerImage } from "../../config/machines/schematic.ts";
import type { Cluster, Node } from "../../config/schema.ts";
import type { Bundle } from "../../config/secrets/bundle.ts";
import type { SecretsByReference } from "../../config/secrets/references.ts";
import type { Problem } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import type { PatchSolver } from "./layers.ts";

/** A config that has references is only validated with their values. */
interface ImportedSecrets {
  readonly bundle: Bundle;
  readonly values: SecretsByReference;
}

/** Returns the patches of a node's layers, in merge order. */
export const patchesFor = (node: Node, patches: readonly ParsedPatch[]) =>
  patchFoldersOf(node).flatMap((folder) =>
    patches
      .filter(({ file }) => dirname(file) === folder)
      .sort((a, b) => (a.file < b.file ? -1 : 1)),
  );

/**
 * Tries a new node of each role, alone and in each of that role's groups. Where Talos refuses its
 * config, the section at fault moves to the nodes' own patches. An example is disk encryption with
 * a shared provider and a key for each node.
 *
 * @param cluster - Its nodes have their groups.
 * @param currentPatches - Returns all patches, with the solver's current layers.
 * @returns Whether the solver's layers changed, and the refusals that remain.
 */
export async function suitNewNodes(
  cluster: Cluster,
  solver: PatchSolver,
  currentPatches: () => readonly ParsedPatch[],
  secrets: ImportedSecrets,
): Promise<{ hasChanged: boolean; problems: Problem[] }> {
  const problems: Problem[] = [];
  let hasChanged = false;
  for (const node of newNodes(cluster)) {
    const attempt = () => findRefusal(cluster, node, currentPatches(), secrets);
    let refusal = await attempt();
    for (const section of refusal ? solver.sharedSections(node) : []) {
      solver.setSharing(section, false);
      const next = await attempt();
      if (next === refusal) solver.setSharing(section, true);
      else hasChanged = true;
      refusal = next;
      if (!refusal) break;
    }
    const path = ["a new", node.role, "node", ...node.groups.map((name) => `in ${name}`)].join(" ");
    if (refusal) problems.push({ path, detail: `needs patches of its own: ${refusal}` });
  }
  return { hasChanged, problems };
}

function newNodes({ nodes }: Cluster): Node[] {
  const { address, generation, paused } = nodes[0] as Node;
  const entry = {
    hostname: "new-node",
    installDisk: "/dev/sda",
    address,
    generation,
    paused,
  };
  return (["controlplane", "worker"] as const).flatMap((role) => {
    const names = new Set(
      nodes.filter((node) => node.role === role).flatMap(({ groups }) => groups),
    );
    return [[], ...[...names].map((name) => [name])].map((groups) => ({ ...entry, role, groups }));
  });
}

async function findRefusal(
  cluster: Cluster,
  node: Node,
  patches: readonly ParsedPatch[],
  { bundle, values }: ImportedSecrets,
): Promise<string | undefined> {
  try {
    const shared = patchesFor(node, patches).filter(({ file }) => !file.startsWith("nodes/"));
    const image = installerImage(cluster, { id: plainSchematic });
    const all = new Map([[node.hostname, withBasePatch(cluster, node, image, shared)]]);
    const configs = await renderConfigs({ ...cluster, nodes: [node] }, all);
    await fillConfig({ ...cluster, ...node }, configs.get(node.hostname) ?? "", bundle, values);
    return undefined;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    return error.message;
  }
}
