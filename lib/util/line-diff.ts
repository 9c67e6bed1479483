/** Compares two texts line by line, in time and memory that grow with their length. */
import { diffArrays } from "diff";

/** One line of a diff. */
export interface DiffLine {
  readonly type: "same" | "removed" | "added";
  readonly text: string;
}

/** The search for the shortest diff takes time in proportion to the square of its length. */
const maxEditLength = 1000;

/**
 * Lists the lines of both texts. Within a changed part, the removed lines come first. If very many
 * lines have moved, the diff is still right, but is longer than it could be.
 */
export function diffLines(before: readonly string[], after: readonly string[]): DiffLine[] {
  const lines: DiffLine[] = [];
  let [old, next] = [0, 0];
  const addChanged = (oldEnd: number, nextEnd: number) => {
    while (old < oldEnd) lines.push({ type: "removed", text: before[old++] as string });
    while (next < nextEnd) lines.push({ type: "added", text: after[next++] as string });
  };
  for (const [oldIndex, nextIndex] of matchLines(before, after)) {
    addChanged(oldIndex, nextIndex);
    lines.push({ type: "same", text: before[old++] as string });
    next++;
  }
  addChanged(before.length, after.length);
  return lines;
}

/** Returns the indexes in both texts of each line that stays, in order. */
function matchLines(before: readonly string[], after: readonly string[]): [number, number][] {
  // A line that only one text has cannot stay. Most edits leave little else to search.
  const [old, next] = [linesAlsoIn(before, after), linesAlsoIn(after, before)];
  const parts = diffArrays(old, next, { comparator: (a, b) => a.text === b.text, maxEditLength });
  if (!parts) return matchEnds(before, after);

  const matches: [number, number][] = [];
  let position = 0;
  for (const { added, removed, value } of parts) {
    if (added) continue;
    // The value of an unchanged part comes from the new text.
    for (const { index } of value) {
      if (!removed) matches.push([old[position]?.index as number, index]);
      position++;
    }
  }
  return matches;
}

function linesAlsoIn(lines: readonly string[], other: readonly string[]) {
  const known = new Set(other);
  return lines.map((text, index) => ({ text, index })).filter(({ text }) => known.has(text));
}

/** Matches only the lines with which both texts begin and end. */
function matchEnds(before: readonly string[], after: readonly string[]): [number, number][] {
  const shorter = Math.min(before.length, after.length);
  let [start, end] = [0, 0];
  while (start < shorter && before[start] === after[start]) start++;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end++;
  return Array.from({ length: start + end }, (_, index) =>
    index < start
      ? [index, index]
      : [before.length - start - end + index, after.length - start - end + index],
  );
}
