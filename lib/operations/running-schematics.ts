/** Finds the schematics that nodes run, so that a plan can say what a new schematic changes. */

import { httpFetch } from "../clients/net/http.ts";
import type { Stack } from "../config/load.ts";
import { isSchematicWithId, parseSchematic } from "../config/machines/schematic.ts";
import type { Observed } from "../rollout/observe/observe.ts";

/** A plan does not need the answer, so it does not wait long. */
const factoryTimeoutMs = 3000;

/**
 * Returns the YAML of the running schematics that the stack does not declare, by ID. The YAML comes
 * from the node, or else from Image Factory, and counts only if it has that ID. A schematic that
 * cannot be found is left out.
 */
export async function findRunningSchematics(
  { nodes, imageFactoryUrl }: Pick<Stack, "nodes" | "imageFactoryUrl">,
  observed: Observed,
): Promise<Map<string, string>> {
  const declared = new Set(nodes.map(({ schematic }) => schematic.id));
  const running = [...observed.nodes.values()]
    .filter((node) => node.state === "configured")
    // A node writes its own ID, which becomes a part of a URL.
    .filter(({ schematicId }) => /^[0-9a-f]{64}$/.test(schematicId) && !declared.has(schematicId));

  const found = new Map<string, string>();
  const byId = Map.groupBy(running, ({ schematicId }) => schematicId);
  const lookUps = [...byId].map(async ([id, members]) => {
    // The empty text is the schematic without any customization.
    const reported = ["", ...members.flatMap(({ reportedSchematic }) => reportedSchematic ?? [])];
    const text =
      findWithId(id, reported) ??
      findWithId(id, await download(`${imageFactoryUrl}/schematics/${id}`));
    if (text !== undefined) found.set(id, text);
  });
  await Promise.all(lookUps);
  return found;
}

/** Returns the canonical YAML of the first candidate that is a schematic with this ID. */
function findWithId(id: string, candidates: readonly string[]): string | undefined {
  const text = candidates.find((candidate) => isSchematicWithId(candidate, id));
  return text === undefined ? undefined : parseSchematic("schematic", text).text;
}

/** Returns the answer as the only candidate, or no candidate if the request fails. */
async function download(url: string): Promise<string[]> {
  try {
    const response = await httpFetch(url, { signal: AbortSignal.timeout(factoryTimeoutMs) });
    return response.ok ? [await response.text()] : [];
  } catch {
    return [];
  }
}
