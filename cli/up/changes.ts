/** Lists the changes of Pulumi's resources that phoebe's own plan and summary do not cover. */
import { isDeepStrictEqual } from "node:util";
import type { StepEventMetadata } from "@pulumi/pulumi/automation/index.js";
import { alignColumns } from "../../lib/rollout/progress/format.ts";
import { stepCommand } from "../../lib/steps/protocol.ts";
import { abbreviate } from "../../lib/util/strings.ts";
import { plainStyle, type Role } from "../../lib/util/style.ts";
import { valueAt } from "../../lib/util/values.ts";

/** An operation of Pulumi's engine on a resource. */
export interface Change {
  readonly step: StepEventMetadata;
  /** Whether `--refresh` has found this change, which was made outside Pulumi. */
  readonly isRefresh: boolean;
  readonly state: "started" | "done" | "failed";
}

/** The type of the resource that stands for the whole stack. */
export const stackType = "pulumi:pulumi:Stack";

/** Returns a resource's name, which is the last part of its URN. */
export const resourceNameOf = (urn: string) => urn.split("::").slice(3).join("::");

/** Whether a resource is one of phoebe's steps (components/step.ts). */
export const isPhoebeStep = (step: StepEventMetadata) =>
  (step.new ?? step.old)?.inputs?.create === stepCommand;

const isApp = ({ urn }: StepEventMetadata) => urn.includes("phoebe:index:ClusterApps$");

/** Whether a step installs a release or objects for Flux. Only the rollout's steps have settings. */
const isAppStep = (step: StepEventMetadata) =>
  isPhoebeStep(step) && isApp(step) && !valueAt(step.new?.inputs, "environment", "RUN_SETTINGS");

/** Matches the URNs of the providers and the Talos resources that phoebe creates. */
const helperUrns = [
  /::pulumi:providers:(talos|command)::phoebe$/,
  /phoebe:index:TalosCluster\$pulumi:providers:kubernetes::(kubernetes|provider)$/,
  /phoebe:index:(Schematic|Kubeconfig)\$talos:/,
];

/** Whether a resource is a part of phoebe's machinery, whose deletion does not touch the cluster. */
const isInternal = (step: StepEventMetadata) =>
  isPhoebeStep(step) ||
  step.type.startsWith("phoebe:index:") ||
  helperUrns.some((pattern) => pattern.test(step.urn));

/** The resources whose outputs are compared. `ClusterSecrets` tells when the talosconfig renews. */
const typesWithOutputs = [stackType, "phoebe:index:ClusterSecrets"];

/**
 * Lists what Pulumi records although it calls the resource unchanged. Its events do not include a
 * resource's dependencies.
 */
function findRecordedChanges({ step, state }: Change): string[] {
  const differing = (keys: string[], ...path: string[]) =>
    keys.filter(
      (key) => !isDeepStrictEqual(valueAt(step.old, ...path, key), valueAt(step.new, ...path, key)),
    );
  const oldUrn = step.old?.urn ?? step.urn;
  if (oldUrn !== step.urn) return [`moved from ${oldUrn.split("::").slice(2).join(" ")}`];
  if (!typesWithOutputs.includes(step.type)) return differing(["protect", "retainOnDelete"]);
  // The outputs are only known once the program has ended.
  if (state !== "done") return [];
  const outputs = Object.keys({ ...step.old?.outputs, ...step.new?.outputs });
  return differing(outputs, "outputs").map((name) => `output ${name}`);
}

/** How Pulumi marks a secret. It is `specialSecretSig` in the SDK, which is slow to load. */
const secretSignature = "1b47061264138c4ac30d75fd1eb44270";

/**
 * Lists the stack's outputs that may change unnoticed, because the events hide their secrets. A new
 * kubeconfig or talosconfig is noticed, because another resource changes with it.
 */
export function listHiddenOutputs(changes: readonly Change[]): string[] {
  const stack = changes.find(({ step, isRefresh }) => step.type === stackType && !isRefresh);
  const {
    kubeconfig: _kubeconfig,
    talosconfig: _talosconfig,
    ...own
  } = stack?.step.new?.outputs ?? {};
  return Object.keys(own).filter((name) => JSON.stringify(own[name]).includes(secretSignature));
}

/** Whether an operation changes a resource, or what Pulumi's state says about it. */
export function hasEffect(change: Change): boolean {
  const { op, old, new: next } = change.step;
  if (change.isRefresh) return op !== "same" && !isDeepStrictEqual(old?.outputs, next?.outputs);
  return op === "same" ? findRecordedChanges(change).length > 0 : op !== "read";
}

/**
 * Whether a change has to be listed. Only the creation and the update of a known resource are left
 * out, so a replacement, a deletion or an operation that Pulumi adds later is always listed.
 *
 * @param releases - The releases that the plan or the summary lists, as `<namespace>/<release>`.
 */
export function isListed(change: Change, releases: readonly string[]): boolean {
  const { step } = change;
  if (!hasEffect(change)) return false;
  if (change.isRefresh) return !isInternal(step) || !step.new;
  if (step.op !== "create" && step.op !== "update") return true;
  if (step.type === stackType) return false;
  const isInstaller = isAppStep(step) || (isApp(step) && step.type.endsWith("helm.sh/v3:Release"));
  return isInstaller ? !releases.includes(resourceNameOf(step.urn)) : !isInternal(step);
}

/** Returns the word for a change. The operations that make up a replacement share one word. */
export function verbOf({ step: { op }, isRefresh }: Change): string {
  if (isRefresh) return "refresh";
  if (op.startsWith("delete")) return "DELETE";
  if (op.includes("replace")) return "REPLACE";
  return op === "same" ? "update" : op;
}

function roleOf({ step: { op }, isRefresh }: Change): Role {
  if (!isRefresh && /delete|replace/.test(op)) return "danger";
  return op === "create" ? "good" : "warning";
}

function notesOf(change: Change): readonly string[] {
  const { step } = change;
  if (change.isRefresh) return [step.new ? "has changed outside Pulumi" : "is gone"];
  if (step.op === "same") return findRecordedChanges(change);
  if (step.op.startsWith("delete")) {
    const isKept = isInternal(step) || valueAt(step.old, "retainOnDelete");
    return [
      ...(step.op === "delete-replaced" ? ["the replaced one"] : []),
      ...(isKept ? ["only from Pulumi's state"] : []),
    ];
  }
  if (isAppStep(step)) return [step.op === "create" ? "unless it exists" : "what it lacks"];
  return step.detailedDiff ? Object.keys(step.detailedDiff) : (step.diffs ?? []);
}

/** Returns the changes that do more to a resource than any of the changes that were shown. */
export function findUnseen(changes: readonly Change[], shown: readonly Change[]): Change[] {
  const covers = (seen: Change, change: Change) =>
    seen.step.urn === change.step.urn &&
    verbOf(seen) === verbOf(change) &&
    notesOf(change).every((note) => notesOf(seen).includes(note));
  return changes.filter((change) => !shown.some((seen) => covers(seen, change)));
}

/**
 * Formats one row for each change, with the names of the properties that differ.
 *
 * @param states - The word for each state. Without it, the rows have no state.
 */
export function formatChanges(
  changes: readonly Change[],
  states?: Readonly<Record<Change["state"], string>>,
  style = plainStyle,
): string[] {
  return alignColumns(
    changes.map((change) => {
      const { step, state } = change;
      const notes = notesOf(change);
      const type = isAppStep(step) ? "app" : step.type;
      return [
        `  ${style[roleOf(change)](verbOf(change))}`,
        [
          `${type} ${resourceNameOf(step.urn)}`,
          notes.length > 0 ? ` (${abbreviate(notes)})` : "",
          states ? `: ${states[state]}` : "",
        ].join(""),
      ];
    }),
  );
}
