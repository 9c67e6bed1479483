/** The differences between two commits' machine configs, as data. */
import { z } from "zod";
import { diffLines } from "../lib/util/line-diff.ts";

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
  const above: string[] = [];
  let edit: ConfigEdit | undefined;
  for (const { type, text } of diffLines(linesOf(before), linesOf(after))) {
    if (type === "same") edit = undefined;
    else {
      if (!edit) {
        edit = { parents: findParents(above, text), removed: [], added: [] };
        edits.push(edit);
      }
      edit[type].push(text);
    }
    if (type !== "removed") above.push(text);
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
