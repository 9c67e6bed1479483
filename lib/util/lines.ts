/**
 * Keeps text from a cluster on one line.
 *
 * Tenants and kubelets write much of what phoebe quotes. With a line break, they could forge a line
 * of phoebe's output, such as advice to run a command. The output filter cannot tell whose line
 * break it sees, so the clients remove line breaks from the answers that they read.
 */

const lineBreak = /[\n\v\f\r\x85\u2028\u2029]/;
const whitespace = /[\s\x85]+/g;

/** Replaces each run of whitespace, including line breaks, with one space, and trims the text. */
export const oneLine = (text: string) => text.replace(whitespace, " ").trim();

/**
 * Puts each string and key of parsed JSON on one line. Those without a line break are unchanged.
 * Of a container's termination message, which is often the end of its log, the last line is kept.
 *
 * @param data - It is modified in place, and returned.
 * @param keptField - The name of a field that holds a document, which stays as it is.
 */
export function removeLineBreaks<T>(data: T, keptField?: string): T {
  const root = { data };
  // A queue instead of recursion, because a tenant can nest an object deeper than the call stack.
  const queue: [name: string, object: object][] = [["", root]];
  for (const [name, object] of queue) {
    const fields = object as Record<string, unknown>;
    for (const key of Object.keys(fields)) {
      const value = fields[key];
      if (typeof value === "object" && value !== null) queue.push([key, value]);
      else if (hasLineBreak(value) && key !== keptField) fields[key] = joinLines(value, name);

      if (!lineBreak.test(key)) continue;
      // The key is not trimmed, so that it cannot replace a field that phoebe reads.
      fields[key.replace(whitespace, " ")] = fields[key];
      delete fields[key];
    }
  }
  return root.data;
}

const hasLineBreak = (value: unknown): value is string =>
  typeof value === "string" && lineBreak.test(value);

/** @param parent - The name of the field whose object holds the text. */
const joinLines = (text: string, parent: string) =>
  oneLine(parent === "terminated" ? (text.trim().split("\n").at(-1) ?? "") : text);
