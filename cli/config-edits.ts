/** The differences between two commits' machine configs, as data. */
import { diffArrays } from "diff";
import { z } from "zod";

const lines = z.array(z.string());

const editSchema = z.object({
  /** The lines that say where the edit is: its document's kind and name, and its enclosing keys. */
  parents: lines,
  removed: lines,
  added: lines,
});

/** The content of the file that `phoebe render --save-diff` writes. */
export const nodeDiffsSchema = z.array(
  z.object({
    /** `<stack>/<hostname>` in the other commit. Absent if the node is new. */
    before: z.string().optional(),
    /** `<stack>/<hostname>` in the working tree. Absent if the node was removed. */
    after: z.string().optional(),
    edits: z.array(editSchema),
  }),
);

/** Adjacent lines of a machine config that have changed. */
export type ConfigEdit = z.infer<typeof editSchema>;

/** How one node's machine config has changed. */
export type NodeDiff = z.infer<typeof nodeDiffsSchema>[number];

/** Compares two machine configs line by line. Either may be empty. */
export function findEdits(before: string, after: string): ConfigEdit[] {
  const linesOf = (text: string) => (text ? text.trimEnd().split("\n") : []);
  const edits: ConfigEdit[] = [];
  let above: string[] = [];
  let edit: ConfigEdit | undefined;
  for (const { added, removed, value } of diffArrays(linesOf(before), linesOf(after))) {
    if (added || removed) {
      if (!edit) {
        edit = { parents: findParents(above, value[0] as string), removed: [], added: [] };
        edits.push(edit);
      }
      edit[added ? "added" : "removed"] = value;
    } else edit = undefined;
    if (!removed) above = above.concat(value);
  }
  return edits;
}

/** Selects the lines above a line of YAML that enclose the line, or that name its document. */
function findParents(above: readonly string[], line: string): string[] {
  if (line === "---") return [];
  const indentOf = (text: string) => (text.trim() ? text.search(/\S/) : Infinity);
  const parents: string[] = [];
  let depth = indentOf(line);
  for (const candidate of above.slice(above.lastIndexOf("---") + 1).reverse()) {
    if (indentOf(candidate) < depth || /^(kind|name): /.test(candidate)) parents.unshift(candidate);
    depth = Math.min(depth, indentOf(candidate));
  }
  return parents;
}
