/** The report of a rehearsal. */

import { relative } from "node:path";
import { isKubernetesImagePath } from "../../lib/machine-config/kubernetes-versions.ts";
import { formatPlan } from "../../lib/rollout/format/plan.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import { pluralize } from "../../lib/util/strings.ts";
import type { MachineStatus } from "../control.ts";
import type { EngineResult } from "../engine.ts";
import type { Restored } from "../restore.ts";
import type { ChartUsage } from "./charts.ts";

/** Which parts of the rehearsed cluster were real, and which were simulated. */
interface Fidelity {
  readonly charts: readonly ChartUsage[];
  /** How each Talos version that is newer than the simulator was simulated. */
  readonly newerTalos?: readonly string[];
  /** Absent if the cluster started empty. */
  readonly restored?: Restored;
  readonly hasSimulatedCni: boolean;
  /** The Pulumi plugins that could not be downloaded. */
  readonly standInPlugins: readonly string[];
  /** The declared endpoint, if a control plane node's address replaced it. */
  readonly replacedEndpoint?: string;
}

/** Filled in as the rehearsal proceeds, so that a failure still reports what was found. */
export interface Observations {
  fidelity?: Fidelity;
  warnings?: readonly string[];
  plan?: Plan;
}

/** The change was applied. */
export interface Success {
  readonly type: "success";
  readonly plan: Plan;
  readonly before: readonly MachineStatus[];
  readonly after: readonly MachineStatus[];
  readonly resources: EngineResult["changes"];
}

interface Failure {
  readonly type: "failure";
  /** The error message, whose last line is the cause. */
  readonly message: string;
  /** Absent if it failed before the lab started. */
  readonly logFolder?: string;
}

/** The lab cannot try the change, which says nothing about the change itself. */
interface NotRehearsed extends Partial<Omit<Failure, "type">> {
  readonly type: "not-rehearsed";
  /** One line. `message` is the error that it led to, if the lab had started. */
  readonly reason: string;
}

/** Everything that a rehearsal found. */
export interface Report extends Observations {
  readonly outcome: Success | Failure | NotRehearsed;
  readonly seconds: number;
}

/** Formats a report. Its last line is the result, or the cause of the failure. */
export function formatReport(report: Report): string {
  const { plan, warnings = [], fidelity, outcome, seconds } = report;
  const sections = [
    plan ? formatPlan(plan) : [],
    warnings.map((warning) => `Warning: ${warning}`),
    fidelity ? formatFidelity(fidelity) : [],
    formatOutcome(outcome, seconds),
  ];
  return sections
    .map((lines) => lines.join("\n"))
    .filter(Boolean)
    .join("\n\n");
}

function formatOutcome(outcome: Report["outcome"], seconds: number): string[] {
  if (outcome.type === "success")
    return [`Rehearsed: ${listChanges(outcome).join(", ")}. It took ${seconds} s.`];
  if (outcome.type === "failure") return formatFailure(outcome, seconds);
  const { message, logFolder, reason } = outcome;
  return [
    ...(message ? [message.trim()] : []),
    ...formatLogs(logFolder),
    `Not rehearsed: ${reason}`,
  ];
}

const formatLogs = (folder?: string) => (folder ? [`Logs: ${relative(".", folder)}`] : []);

function formatFidelity(fidelity: Fidelity): string[] {
  const { charts, restored, replacedEndpoint, standInPlugins } = fidelity;
  const real = ["Pulumi, talosctl, Helm, etcd and the Kubernetes control plane"];
  const simulated = [
    "Talos, Image Factory, disks and networks",
    ...(fidelity.newerTalos ?? []),
    "pods: no container runs, so Flux, operators, webhooks and storage do nothing",
  ];

  if (restored) real.push(`the snapshot: ${restored.objects} objects of ${restored.kinds} kinds`);
  else simulated.push("the data: the cluster started empty");
  if (standInPlugins.length > 0) simulated.push(`Pulumi's plugins: ${standInPlugins.join(", ")}`);
  if (fidelity.hasSimulatedCni) simulated.push("the CNI: the stack installs none");
  if (replacedEndpoint)
    simulated.push(`the endpoint ${replacedEndpoint}: a node's address was used`);
  for (const { chart, versions, unreachable } of charts) {
    const name = `the chart ${chart} ${versions.join(" and ")}`;
    if (unreachable) simulated.push(`${name}: a stand-in, because ${unreachable} is unreachable`);
    else real.push(name);
  }

  const bullet = (item: string) => `  - ${item}`;
  return ["Real:", ...real.map(bullet), "Simulated:", ...simulated.map(bullet)];
}

function formatFailure({ message, logFolder }: Failure, seconds: number): string[] {
  const lines = message.trim().split("\n");
  // A longer error ends with advice rather than with its cause, so it is quoted as a whole.
  const [details, end] = lines.length > 1 ? [lines, "."] : [[], `: ${lines[0]}`];
  return [...details, ...formatLogs(logFolder), `The rehearsal failed after ${seconds} s${end}`];
}

function listChanges({ plan, before, after, resources }: Success): string[] {
  const descriptions = after.flatMap((machine) => describeMachineChange(before, machine) ?? []);
  const changes = [...Map.groupBy(descriptions, (text) => text)].map(
    ([text, { length }]) => `${pluralize(length, "node")} ${text}`,
  );

  const reconfigured = countReconfigured(plan);
  if (reconfigured > 0)
    changes.push(
      `${pluralize(reconfigured, "node")} ${reconfigured === 1 ? "was" : "were"} reconfigured`,
    );
  const upgrade = plan.work.kubernetesUpgrade;
  if (upgrade) changes.push(`Kubernetes went from ${upgrade.from} to ${upgrade.to}`);

  const others = nameOtherResources(resources) || (changes.length > 0 ? "nothing else" : "nothing");
  return [...changes, `${others} changed`];
}

function describeMachineChange(
  before: readonly MachineStatus[],
  now: MachineStatus,
): string | undefined {
  const previous = before.find(({ name }) => name === now.name);
  if (!previous?.configured) return now.configured ? "joined" : undefined;
  if (previous.talosVersion !== now.talosVersion)
    return `went from Talos ${previous.talosVersion} to ${now.talosVersion}`;
  return now.boots > previous.boots ? "rebooted" : undefined;
}

/** Counts the nodes whose config changes in more than the image tags of a version upgrade. */
function countReconfigured({ work }: Plan): number {
  const edits = work.actions.filter(
    (action) =>
      action.type === "config" &&
      // "version" marks an image reference that changes only because of an upgrade.
      action.changes.some(
        ({ path, effect }) => effect !== "version" && !isKubernetesImagePath(path),
      ),
  );
  return new Set(edits.map(({ hostname }) => hostname)).size;
}

/** Names the releases, Kubernetes objects and schematics that changed. */
function nameOtherResources(resources: Success["resources"]): string {
  const relevant = resources.filter(({ type }) => /^(kubernetes|talos):(?!config)/.test(type));
  const names = [...new Set(relevant.map(({ name }) => name))];
  return names.slice(0, 4).join(", ") + (names.length > 4 ? ` and ${names.length - 4} more` : "");
}
