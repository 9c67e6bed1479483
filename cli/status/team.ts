/** Adds the refusals that involve other checkouts and stacks to a status. */

import { releaseKeyOf } from "../../lib/config/apps/types.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import { readSettingsOffline } from "../../lib/config/resolve-settings.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import type { ClusterStatus } from "../../lib/operations/status.ts";
import { startChecks } from "../../lib/operations/team/check.ts";
import { stateReader } from "../../lib/operations/team/state.ts";
import type { ReleaseStatus } from "../../lib/releases/status.ts";
import { withSeverity } from "../../lib/rollout/model/finding.ts";
import type { ReleaseChange } from "../../lib/rollout/model/plan.ts";
import { UserError } from "../../lib/util/errors.ts";
import { oneLine } from "../../lib/util/lines.ts";
import { locateStack } from "../select-stack.ts";

/**
 * Asks what a run would ask of Pulumi's state, so that the status advises no run that is refused.
 * The status needs no backend, so it goes on if the state cannot be read.
 */
export async function withTeamRefusals(
  status: ClusterStatus,
  name: string,
  planned: PlannedStack,
  releases: readonly ReleaseStatus[],
): Promise<ClusterStatus> {
  // The checks need only the paths of the files, and `follows`.
  const cluster = parseCluster(readSettingsOffline(locateStack(name).file).settings);
  const { plan } = status;
  const shown = { ...plan.shown, releases: listChanges(planned, releases) };
  try {
    const check = startChecks(name, cluster, stateReader());
    const { findings } = await check({ ...planned, plan: { ...plan, shown } });
    const refusals = [...plan.prevented.refusals, ...withSeverity("refusal", findings)];
    return { ...status, plan: { ...plan, prevented: { ...plan.prevented, refusals } } };
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const unknown = `It is not known whether a run would have to wait. ${oneLine(error.message)}`;
    return cluster.follows ? { ...status, problems: [...status.problems, unknown] } : status;
  }
}

/** Lists the releases that a run would change. A status renders no chart, so its plan has none. */
const listChanges = ({ stack }: PlannedStack, statuses: readonly ReleaseStatus[]) =>
  stack.releases.flatMap((release): ReleaseChange[] => {
    const status = statuses.find(({ name }) => name === releaseKeyOf(release));
    if (status?.state !== "different" && status?.state !== "missing") return [];
    const { name, version: from } = status;
    return [{ name, from, to: release.version, values: [], effect: "unknown" }];
  });
