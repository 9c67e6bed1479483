/** Lists and replaces the strings in the text of a YAML stream. */
import { type Document, isPair, isScalar, isSeq, LineCounter, visit } from "yaml";
import { formatKeyPath } from "./config-error.ts";
import { quoteScalar } from "./quote.ts";
import { parseStream } from "./yaml.ts";

/** A string in a YAML document, with its location. */
export interface Scalar {
  /** Trimmed if it is a block. */
  readonly value: string;
  readonly untrimmedValue: string;
  readonly line: number;
  /** The keys that lead to it, such as `machine.network.interfaces[0].wireguard.privateKey`. */
  readonly path: string;
  readonly isKey: boolean;
}

/**
 * Replaces strings in a YAML stream, preserving its comments and formatting.
 *
 * @param replace - Called for every string key and value. Returns undefined to keep it.
 */
export function replaceScalars(
  text: string,
  replace: (scalar: Scalar) => string | undefined,
): string {
  const lines = new LineCounter();
  const edits: { start: number; end: number; replacement: string }[] = [];
  for (const document of parseStream("a YAML file", text, {
    lineCounter: lines,
    logLevel: "silent",
  })) {
    visit(document as Document, {
      Scalar(position, { value, range, type }, ancestors) {
        if (typeof value !== "string" || !range) return;
        const [start, end] = range;
        const isBlock = type === "BLOCK_FOLDED" || type === "BLOCK_LITERAL";
        const scalar = {
          value: isBlock ? value.trim() : value,
          untrimmedValue: value,
          line: lines.linePos(start).line,
          isKey: position === "key",
          get path() {
            return pathTo(position, ancestors);
          },
        };
        const replacement = replace(scalar);
        if (replacement === undefined) return;
        // The range of a block scalar includes its final newline.
        edits.push({ start, end, replacement: quoteScalar(replacement) + (isBlock ? "\n" : "") });
      },
    });
  }
  const parts = edits.map(
    ({ start, replacement }, index) => text.slice(edits[index - 1]?.end ?? 0, start) + replacement,
  );
  return parts.join("") + text.slice(edits.at(-1)?.end ?? 0);
}

/** Lists every string key and value in a YAML stream. */
export function scalarsIn(text: string): Scalar[] {
  const scalars: Scalar[] = [];
  replaceScalars(text, (scalar) => void scalars.push(scalar));
  return scalars;
}

function pathTo(position: number | string | null, ancestors: readonly unknown[]): string {
  const path = ancestors.flatMap((ancestor, index): PropertyKey[] => {
    if (isPair(ancestor)) return isScalar(ancestor.key) ? [String(ancestor.key.value)] : [];
    if (!isSeq(ancestor)) return [];
    const next = ancestors[index + 1];
    return [next === undefined ? Number(position) : ancestor.items.indexOf(next)];
  });
  return formatKeyPath(path);
}
