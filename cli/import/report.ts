/** The output of `phoebe import`. */

import { patchSecretsFile } from "../../lib/config/secrets/bundle.ts";
import { formatVerdict, type Rebuild } from "../../lib/releases/rebuild/check.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import type { ImportedStack } from "../../lib/setup/import/stack.ts";
import { pluralize } from "../../lib/util/strings.ts";
import { createStackCommands, formatNextSteps } from "../next-steps.ts";

/** Formats what was written, the comparison, the rebuild's verdict, and what is left to do. */
export function formatReport(
  name: string,
  imported: ImportedStack,
  notes: readonly Note[],
  rebuild: Rebuild,
): string {
  const { stack, values: patchSecrets, differences, followUps } = imported;
  const folder = `stacks/${name}`;
  const all = [...followUps, ...notes];
  const details = [
    ...all.filter(({ isInformation }) => isInformation).map(formatNote),
    ...[...patchSecrets.keys()].map(
      (reference) => `${reference}: a secret, kept out of git in ${folder}/${patchSecretsFile}`,
    ),
    ...[...differences].map(([hostname, paths]) => `${hostname}: differs in ${paths.join(", ")}`),
  ];
  const steps = [
    ...all.filter(({ isInformation }) => !isInformation),
    ...rebuildSteps(name, rebuild),
  ];

  const nodes = pluralize((stack.nodes as unknown[]).length, "node");
  const differenceCount = new Set([...differences.values()].flat()).size;
  const meaning =
    differenceCount === 0
      ? "the stack reproduces the machine configs"
      : "pulumi up would change the settings listed above";
  const pulumiCommands = [...createStackCommands(name), "pulumi preview"];
  return [
    `Wrote Pulumi.${name}.yaml and ${folder}/.`,
    ...details.map((line) => `  ${line}`),
    "",
    `${nodes}, ${pluralize(differenceCount, "difference")}: ${meaning}`,
    formatVerdict(rebuild),
    ...(steps.length > 0 ? ["Left to do:", ...steps.map(formatStep)] : []),
    formatNextSteps([`npx --offline phoebe validate --stack ${name}`, ...pulumiCommands]),
  ].join("\n");
}

const formatNote = ({ path, detail }: Note) => `${path}: ${detail}`;
const formatStep = (step: Note) => `  - ${formatNote(step).replaceAll("\n", "\n    ")}`;

/** Returns the check's findings. Unchecked charts usually have one cause, and become one step. */
function rebuildSteps(name: string, { findings }: Rebuild): Note[] {
  const unchecked = findings.filter(({ severity }) => severity === "unchecked");
  const steps: Note[] = findings.filter((finding) => !unchecked.includes(finding));
  if (!unchecked[0]) return steps;
  const detail =
    `could not be checked, so this list may be incomplete. Run ` +
    `npx --offline phoebe validate --rebuild --stack ${name}\n${formatNote(unchecked[0])}`;
  return [...steps, { path: pluralize(unchecked.length, "chart"), detail }];
}
