/**
 * The limits on the user's files. Each is checked before the work that it bounds.
 * docs/reference/files.md has the same table.
 */

const mebibyte = 2 ** 20;

/** The limits of one kind of YAML file. A line such as `a: b` has about seven tokens. */
export interface YamlLimit {
  readonly bytes: number;
  readonly tokens: number;
}

export const inputLimits = {
  /** Any file, such as a chart's archive. */
  fileBytes: 32 * mebibyte,
  /** The largest bundles of CRDs have about a fifth of this size. */
  manifest: { bytes: 32 * mebibyte, tokens: 3_000_000 },
  /** Any other YAML file. The largest charts' default values have about a tenth of the tokens. */
  yaml: { bytes: 4 * mebibyte, tokens: 400_000 },
  /** The deepest CRDs have about 40 levels. */
  depth: 200,
  /** The parser searches all earlier aliases for each alias. */
  aliases: 10_000,
  /** How many values and characters a file's aliases may expand to. */
  aliasedSize: 2_000_000,
  /** talosctl gets each patch through a file descriptor of its own. */
  patchesPerNode: 500,
  patchBytesPerNode: 4 * mebibyte,
  /** A few kustomizations that each include the next one twice would otherwise never finish. */
  includedPaths: 20_000,
} as const;

/** Formats a limit in bytes, such as "4 MiB". */
export const formatMebibytes = (bytes: number): string => `${bytes / mebibyte} MiB`;
