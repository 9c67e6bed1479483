/** The output of `phoebe import`. */

import type { Rebuild } from "../../lib/releases/rebuild/check.ts";
import { wrap } from "../../lib/rollout/progress/wrap.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import type { ImportedStack } from "../../lib/setup/import/stack.ts";
import { pluralize } from "../../lib/util/strings.ts";
import { formatBackupStep } from "../next-steps.ts";

/** What an import has found besides the stack itself. */
export interface Ending {
  /** What matters for the running cluster. */
  readonly notes: readonly Note[];
  /** The lines that say how many bootstrap releases were read, and why not the others. */
  readonly releases: readonly string[];
  /** The path of the file that lists what a rebuild still needs, if the import has written one. */
  readonly rebuildFile?: string;
  readonly rebuild: Rebuild["verdict"];
  /** The files of the user's previous tool. */
  readonly oldFiles: readonly string[];
  /** How many lines of comments the stack lacks, by the path of the old file. */
  readonly lostComments: ReadonlyMap<string, number>;
  /** The new files that hold keys, and that git ignores. */
  readonly keyFiles: readonly string[];
}

/** Formats what was written and how it compares with the cluster, and then what to do now. */
export function formatReport(name: string, imported: ImportedStack, ending: Ending): string {
  const { stack, differences, followUps, reusedFiles } = imported;
  const { oldFiles, lostComments, keyFiles } = ending;
  const folder = `stacks/${name}`;
  const toEdit = [`Pulumi.${name}.yaml`, ...[stack.patches].flat().map((path) => `${path}/`)];
  const notes = [...followUps, ...ending.notes];
  const details = [
    ...(reusedFiles.length > 0
      ? [`copied ${pluralize(reusedFiles.length, "file")} from your repository, with the comments`]
      : []),
    ...notes.filter(({ isInformation }) => isInformation).map(formatNote),
    ...[...differences].map(([hostname, paths]) => `${hostname}: differs in ${paths.join(", ")}`),
  ];
  const steps = notes.filter(({ isInformation }) => !isInformation);

  const nodes = pluralize((stack.nodes as unknown[]).length, "node");
  const differenceCount = new Set([...differences.values()].flat()).size;
  const meaning =
    differenceCount === 0
      ? "the stack reproduces the machine configs"
      : "pulumi up would change the settings listed above";
  const worthKeeping = [...lostComments].map(
    ([file, count]) => `${file} (${pluralize(count, "line")})`,
  );
  const oldFileLines = [
    `No longer read: ${oldFiles.join(", ")}`,
    ...(worthKeeping.length > 0
      ? [`Worth keeping for comments that were not copied: ${worthKeeping.join(", ")}`]
      : []),
    `From now on, edit ${toEdit.slice(0, -1).join(", ")} and ${toEdit.at(-1)}.`,
  ];
  return [
    `Wrote Pulumi.${name}.yaml and ${folder}/.`,
    ...details.map((line) => `  ${line}`),
    `${nodes}, ${pluralize(differenceCount, "difference")}: ${meaning}`,
    ...ending.releases,
    formatRebuildLine(name, ending),
    ...(oldFiles.length > 0 ? ["", ...oldFileLines] : []),
    ...(steps.length > 0 ? ["", "Left to do:", ...steps.map(formatStep)] : []),
    "",
    ...keyFiles.map(formatBackupStep),
    `Read ${folder}/patches/ before you commit it, because the import can miss a secret.`,
  ]
    .flatMap((text) => text.split("\n"))
    .flatMap((line) => wrap(line, 6))
    .join("\n");
}

const formatNote = ({ path, detail }: Note) => `${path}: ${detail}`;
const formatStep = (step: Note) => `  - ${formatNote(step).replaceAll("\n", "\n    ")}`;

/** Returns the one line about a rebuild, which does not affect the running cluster. */
function formatRebuildLine(name: string, { rebuild, rebuildFile }: Ending): string {
  if (rebuildFile) return `To be able to rebuild the cluster one day, see ${rebuildFile}.`;
  if (rebuild === "passes") return "The stack could also rebuild the cluster, with its apps.";
  if (rebuild === "nodes-only")
    return "The stack manages only the nodes. After a rebuild, install your apps yourself.";
  return `To see what a rebuild still needs: phoebe validate --rebuild --stack ${name}`;
}

/** Formats the file that lists what a rebuild still needs. */
export function formatRebuildFile(name: string, notes: readonly Note[]): string {
  return [
    "# What a rebuild still needs",
    "",
    "`phoebe import` found these points. None of them affects the running cluster. phoebe does not",
    "read this file, so delete it when you are done. To check the stack again:",
    "",
    `    phoebe validate --rebuild --stack ${name}`,
    "",
    ...notes.map((note) => `- ${formatNote(note).replaceAll("\n", "\n  ")}`),
    "",
  ].join("\n");
}

/**
 * Returns the check's findings. What could not be checked becomes one note without the causes,
 * which are usually about this computer's network, and do not belong in git.
 */
export function notesOfRebuild({ findings }: Rebuild): Note[] {
  const unchecked = findings.filter(({ severity }) => severity === "unchecked");
  const notes: Note[] = findings.filter((finding) => !unchecked.includes(finding));
  if (unchecked.length === 0) return notes;
  const detail = [
    "this list may be incomplete. The command above tries these again:",
    ...unchecked.map(({ path }) => `- ${path}`),
  ].join("\n");
  return [...notes, { path: "Not checked", detail }];
}
