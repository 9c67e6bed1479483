/** The output of `phoebe import`. */

import { isLabShell } from "../../lab/shell.ts";
import { patchSecretsFile } from "../../lib/config/secrets/bundle.ts";
import type { ImportedStack } from "../../lib/setup/import/stack.ts";
import type { NewApps } from "../../lib/setup/new-apps.ts";
import type { Problem } from "../../lib/util/config-error.ts";
import { pluralize } from "../../lib/util/strings.ts";
import { createStackCommands, formatNextSteps } from "../next-steps.ts";

/** Says which apps a new stack declares. */
export function appsNotes(name: string, flux: NewApps, ciliumRelease?: string): Problem[] {
  const notes = [...flux.notes];
  if (ciliumRelease)
    notes.push(`declares ${ciliumRelease} as a bootstrap release, installed only if missing`);
  if (notes.length === 0)
    return [
      { path: "phoebe:apps", detail: "is empty, so phoebe leaves the CNI and all apps alone" },
    ];
  return notes.map((detail) => ({ path: `stacks/${name}/apps`, detail }));
}

/** Formats what was written, what the user should check, and the result of the comparison. */
export function formatReport(
  name: string,
  { stack, values: patchSecrets, differences, followUps }: ImportedStack,
  notes: readonly Problem[],
): string {
  const folder = `stacks/${name}`;
  const details = [
    ...[...followUps, ...notes].map(({ path, detail }) => `${path}: ${detail}`),
    ...[...patchSecrets.keys()].map(
      (reference) => `${reference}: a secret, kept out of git in ${folder}/${patchSecretsFile}`,
    ),
    ...[...differences].map(([hostname, paths]) => `${hostname}: differs in ${paths.join(", ")}`),
  ];
  const nodes = pluralize((stack.nodes as unknown[]).length, "node");
  const differenceCount = new Set([...differences.values()].flat()).size;
  const meaning =
    differenceCount === 0
      ? "the stack reproduces the machine configs"
      : "pulumi up would change the settings listed above";
  // A shell that points at a lab already has a Pulumi backend.
  const pulumiCommands = isLabShell() ? [] : [...createStackCommands(name), "pulumi preview"];
  return [
    `Wrote Pulumi.${name}.yaml and ${folder}/.`,
    ...details.map((line) => `  ${line}`),
    "",
    `${nodes}, ${pluralize(differenceCount, "difference")}: ${meaning}`,
    formatNextSteps([`npx phoebe validate --stack ${name}`, ...pulumiCommands]),
  ].join("\n");
}
