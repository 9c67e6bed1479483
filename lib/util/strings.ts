/** String helpers that have no dependencies. */
import { hash } from "node:crypto";

/** Matches a DNS label as defined in RFC 1123, such as a hostname or the name of a namespace. */
export const dnsLabel = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

/** Formats a count with a regular English noun, such as "1 node" or "3 nodes". */
export const pluralize = (count: number, noun: string) =>
  `${count} ${noun}${count === 1 ? "" : "s"}`;

/** Returns the SHA-256 digest of a string or a file's content. */
export const sha256 = (content: string | Buffer, encoding: "hex" | "base64" = "hex") =>
  hash("sha256", content, encoding);

/** Whether at least one pattern matches a string. */
export const matchesAny = (patterns: readonly RegExp[], text: string) =>
  patterns.some((pattern) => pattern.test(text));

/** Returns the most frequent value. The one that appears first wins a tie. */
export function mostCommon(values: readonly string[]): string | undefined {
  const groups = [...Map.groupBy(values, (value) => value).values()];
  return groups.sort((a, b) => b.length - a.length)[0]?.[0];
}

/** Joins up to five items. A longer list becomes its first four "and N more". */
export const abbreviate = (items: readonly string[], separator = ", ") =>
  items.length > 5
    ? `${items.slice(0, 4).join(separator)} and ${items.length - 4} more`
    : items.join(separator);

/**
 * Matches a text with a pattern that has only the wildcard `*`, as Talos's patterns do. It does
 * not backtrack as a regular expression would, because a worker can report any pattern and text.
 */
export function matchesWildcard(pattern: string, text: string): boolean {
  const [first = "", ...middle] = pattern.split("*");
  const last = middle.pop();
  if (last === undefined) return text === pattern;
  let end = first.length;
  for (const part of middle) {
    const start = text.indexOf(part, end);
    if (start < 0) return false;
    end = start + part.length;
  }
  return text.startsWith(first) && text.slice(end).endsWith(last);
}
