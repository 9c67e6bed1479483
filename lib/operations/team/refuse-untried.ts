/** Words the refusal of a stack that would get ahead of its leader (follows.ts). */

import { formatOpening } from "../../config/maintenance.ts";
import { type Finding, refusal } from "../../rollout/model/finding.ts";
import { command, type Remedy, repair } from "../../rollout/stop/remedy.ts";
import { oneLine } from "../../util/lines.ts";
import { docLink } from "../../util/paths.ts";
import { abbreviate } from "../../util/strings.ts";
import type { LastApplied } from "./applied.ts";
import type { Doubt, Item, Soak } from "./history.ts";

interface Circumstances {
  readonly follower: string;
  readonly leader: string;
  readonly soak: Soak;
  /** By the follower. */
  readonly lastApplied?: LastApplied;
  /** Why the leader's state cannot be read. */
  readonly stateError?: Error;
  /** Why the leader's files are invalid. */
  readonly filesError?: Error;
}

/** Says what the leader has done with each item, and how to go on. */
export function refuseUntried(doubts: readonly Doubt[], circumstances: Circumstances): Finding {
  const { follower, leader, soak, lastApplied, stateError, filesError } = circumstances;
  const groups = Map.groupBy(doubts, (doubt) => JSON.stringify({ ...doubt, item: undefined }));
  const clauses = [...groups.values()].map((group) =>
    describe(group[0] as Doubt, namesOf(group), soak),
  );
  const what = stateError
    ? `is not known to have passed ${namesOf(doubts)}`
    : clauses.join(", and ");
  const message = [
    `${follower} follows ${leader}, which ${what}`,
    ...(stateError ? [stateError.message] : []),
    ...(filesError ? [`The files of ${leader} are invalid: ${filesError.message}`] : []),
  ];
  const hotfix = ({ commit, uncommitted }: LastApplied) =>
    command(
      `To ship a hotfix without these changes, start from the commit that ${follower} has last ` +
        `applied: git switch --create hotfix ${commit.slice(0, 10)}. ` +
        (uncommitted.length > 0
          ? `Bring along the uncommitted edits of ${abbreviate(uncommitted)} that were applied with it. `
          : "") +
        `See ${docLink("guides/work-as-a-team.md#ship-a-hotfix")}.`,
    );
  return refusal(
    "follows",
    message.map(oneLine).join(". "),
    stateError
      ? repair(`Let this run read the state of ${leader}, in the same backend.`)
      : firstStep(doubts, circumstances),
    ...(lastApplied ? [hotfix(lastApplied)] : []),
  );
}

const nameOf = (item: Item) => ("file" in item ? item.file : `${item.name} ${item.version}`);
const namesOf = (doubts: readonly Doubt[]) => abbreviate(doubts.map(({ item }) => nameOf(item)));

function describe(doubt: Doubt, names: string, soak: Soak): string {
  switch (doubt.reason) {
    case "not applied":
      return `has not applied ${names}`;
    case "not together":
      return `has not applied ${names} together`;
    case "other files":
      return `has not applied ${names} with ${abbreviate(doubt.files)} as in this checkout`;
    case "failed":
      return `has failed with ${names}`;
    case "stopped":
      return `has failed with ${names}, or has stopped for its maintenance window`;
    case "unfinished":
      return `has not finished applying ${names}`;
    case "gone back":
      return `has gone back from ${names}`;
    case "untimed":
      return `has not recorded for how long it has run ${names}`;
    case "too briefly": {
      const share = `${inHours(doubt.seconds)} of the required ${inHours(soak.seconds)}`;
      return `has run ${names} for ${share}${doubt.isCurrent ? "" : " before it moved on"}`;
    }
  }
}

function inHours(seconds: number): string {
  const [hours, minutes] = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60];
  if (seconds < 60) return `${Math.floor(seconds)}s`;
  return `${hours > 0 ? `${hours}h` : ""}${minutes > 0 ? `${minutes}m` : ""}`;
}

function firstStep(doubts: readonly Doubt[], { leader, soak }: Circumstances): Remedy {
  const hasReason = (...reasons: Doubt["reason"][]) =>
    doubts.some(({ reason }) => reasons.includes(reason));
  if (hasReason("failed", "gone back"))
    return repair(`Fix or revert that change, and apply the result to the stack ${leader} first.`);
  if (hasReason("stopped", "unfinished"))
    return repair(`Let the run of ${leader} finish. If it has failed, fix or revert that change.`);
  if (hasReason("other files"))
    return repair(
      `Use a commit that the stack ${leader} has passed, or apply this one to it first.`,
    );
  const brief = doubts.filter((doubt) => doubt.reason === "too briefly");
  if (brief.length < doubts.length)
    return repair(
      `Apply the same files and versions to the stack ${leader} first. Its paused nodes do not count.`,
    );
  if (brief.some(({ isCurrent }) => !isCurrent))
    return repair(`Use a later commit, whose changes ${leader} has run for long enough.`);
  const due = soak.now + soak.seconds - Math.min(...brief.map(({ seconds }) => seconds));
  return repair(`Run this again after ${formatOpening(new Date(Math.ceil(due / 60) * 60_000))}.`);
}
