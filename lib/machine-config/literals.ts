/**
 * Tells the texts that the user's files spell out, called literals, from those that came from a
 * secret reference, the secrets file or an edit by hand. A plan uses that to decide what it shows.
 */

import { sha256 } from "../util/strings.ts";
import { isMapping, valueAt } from "../util/values.ts";
import { rawDocumentsIn } from "./parse.ts";

/**
 * Lists, for each text of a declared config, the indexes of the lines that secrets were filled
 * into. Its other lines are literals. The key is a digest of the text and its place, because a file
 * or a manifest can be large. Pulumi's state stores these digests, so their form must not change.
 */
export type Literals = Readonly<Record<string, readonly number[]>>;

/** The indexes of the lines that hold secrets, by text. A text of unknown origin is absent. */
export type KnownTexts = ReadonlyMap<string, readonly number[]>;

interface ConfigText {
  readonly text: string;
  readonly digest: string;
  /** What the other config has at the same position. */
  readonly counterpart: unknown;
}

/** Lists a config's texts. A text's place is its document and its keys, without list indexes. */
function textsIn(config: string, otherConfig = config): ConfigText[] {
  const walk = (value: unknown, other: unknown, place: readonly string[]): ConfigText[] => {
    if (typeof value === "string") {
      const digest = sha256(JSON.stringify([place, value]), "base64").slice(0, 16);
      return [{ text: value, digest, counterpart: other }];
    }
    const items = Array.isArray(other) ? other : [];
    if (Array.isArray(value)) return value.flatMap((item, at) => walk(item, items[at], place));
    if (!isMapping(value)) return [];
    return Object.entries(value).flatMap(([key, item]) =>
      walk(item, valueAt(other, key), [...place, key]),
    );
  };
  // Documents are paired by their position, because a document's name may be a reference.
  const others = [...rawDocumentsIn(otherConfig).values()];
  return [...rawDocumentsIn(config)].flatMap(([id, each], at) => walk(each, others[at], [id]));
}

/**
 * Returns the indexes of the lines that were filled in. If a secret has added lines, all lines from
 * the first reference to the last count, even one that equals a line of the user's file.
 */
function filledLinesOf({ text, counterpart }: ConfigText): number[] {
  if (text === counterpart) return [];
  const lines = text.split("\n");
  const written = typeof counterpart === "string" ? counterpart.split("\n") : [];
  const indexes = [...lines.keys()];
  const added = lines.length - written.length;
  if (added === 0) return indexes.filter((index) => lines[index] !== written[index]);
  const first = lines.findIndex((line, index) => line !== written[index]);
  const last = lines.findLastIndex((line, index) => line !== written[index - added]);
  return indexes.filter((index) => index >= first && index <= last);
}

/**
 * Finds a config's literals.
 *
 * @param rendered - The config with its references and placeholders.
 * @param filled - The same config with its secrets.
 */
export function literalsOf(rendered: string, filled: string): Literals {
  const byDigest = Map.groupBy(textsIn(filled, rendered), ({ digest }) => digest);
  return Object.fromEntries(
    [...byDigest].map(([digest, copies]) => [digest, copies.flatMap(filledLinesOf)]),
  );
}

/** Returns the texts of a config that `literals` lists in every place where the config has them. */
export function knownTextsIn(config: string, literals: Literals | undefined): KnownTexts {
  if (!literals) return new Map();
  const byText = [...Map.groupBy(textsIn(config), ({ text }) => text)];
  return new Map(
    byText
      .filter(([, copies]) => copies.every(({ digest }) => digest in literals))
      .map(([text, copies]) => [text, copies.flatMap(({ digest }) => literals[digest] ?? [])]),
  );
}
