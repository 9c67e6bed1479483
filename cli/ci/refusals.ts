/** Finds the changes of a pull request that a run would refuse, without a cluster or secrets. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { readStack } from "../../lib/config/load.ts";
import { readAllowVariable } from "../../lib/config/overrides.ts";
import { readSettingsOffline, type StackRef } from "../../lib/config/resolve-settings.ts";
import { declareOffline } from "../../lib/rollout/declare-offline.ts";
import { formatFinding } from "../../lib/rollout/format/plan.ts";
import type { Declared } from "../../lib/rollout/model/declared.ts";
import type { Finding } from "../../lib/rollout/model/finding.ts";
import { planChanges } from "../../lib/rollout/plan/changes.ts";
import { observeRecord } from "../../lib/rollout/plan/recorded.ts";
import type { RecordedStep } from "../../lib/rollout/plan/sources.ts";
import { adviseForJob } from "../../lib/rollout/stop/override-remedies.ts";
import { withCheckout } from "../render-diff.ts";
import { readStackOffline } from "../stack.ts";

/**
 * Plans stacks as if their clusters ran a commit, and describes what is refused or blocked.
 *
 * @throws {UserError} If that commit's stack cannot be loaded.
 */
export function describeRefusals(commit: string, refs: readonly StackRef[]): Promise<string[]> {
  return withCheckout(commit, async (root) => {
    const lines: string[] = [];
    for (const ref of refs.filter(({ file }) => existsSync(join(root, file)))) {
      // The checks compare nodes only, so the other commit's apps are not read.
      const settings = { ...readSettingsOffline(ref.file, root).settings, apps: [] };
      const before = await readStack(root, ref.file, settings);
      const { stack } = await readStackOffline(ref);
      const findings = findRefusals(declareOffline(before), declareOffline(stack));
      if (findings.length > 0) lines.push(`${ref.file}: a run would refuse this change:`);
      lines.push(...findings.map((finding) => `- ${formatFinding(adviseForJob(finding))}`));
    }
    return lines;
  });
}

function findRefusals(before: Declared, declared: Declared): Finding[] {
  const { nodes, expectsCni, apps, kubernetesVersion } = before;
  const record: RecordedStep[] = [
    ...nodes.map((node) => ({ input: { kind: "apply", node, kubernetesVersion } as const })),
    { input: { kind: "ready", nodes, expectsCni, apps } },
  ];
  const { refusals, blocked } = planChanges({
    mode: "preview",
    declared,
    allowedForRun: readAllowVariable(process.env),
    confirmed: [],
    snapshot: "none",
    observed: observeRecord(declared, record),
    record,
  });
  return [...refusals, ...blocked];
}
