/** Whether Flux syncs, according to the `Ready` condition of each sync object. */
import { fieldAt, listAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { oneLine } from "../../util/lines.ts";
import { redact, redacted, truncate } from "../../util/redact.ts";
import type { LiveManifest } from "../objects.ts";
import { referenceTo, type SyncObject } from "./sync-objects.ts";

/** The state of one sync object. It holds no secrets. */
export interface Readiness {
  readonly object: KubernetesObject;
  readonly state: "ready" | "in progress" | "suspended" | "failing" | "missing";
  /** The `Ready` condition, on one line. Absent if Flux has not reported on the current spec. */
  readonly condition?: string;
}

interface Condition {
  readonly type?: string;
  readonly status?: string;
  readonly reason?: string;
  readonly message?: string;
  readonly observedGeneration?: number;
  readonly lastTransitionTime?: string;
}

/** How long an object may wait for its controller, its source or a dependency. */
const maxWaitSeconds = 600;

/**
 * Judges a sync object by its `Ready` condition.
 *
 * @param now - In seconds since the epoch.
 */
export function readinessOf({ object: declared, live }: SyncObject, now: number): Readiness {
  const object = referenceTo(declared);
  if (!live) return { object, state: "missing" };
  // Flux does not update a suspended object's conditions.
  if (fieldAt(live, "spec.suspend") === true) return { object, state: "suspended" };
  const waitingSince = (...times: (string | undefined)[]) =>
    times.some((time) => now - Date.parse(time ?? "") / 1000 < maxWaitSeconds)
      ? "in progress"
      : "failing";
  const { creationTimestamp, managedFields = [] } = live.metadata;
  const edits = managedFields.filter(({ subresource }) => !subresource).map(({ time }) => time);

  const ready = currentReadyCondition(live);
  if (!ready) return { object, state: waitingSince(creationTimestamp, ...edits) };
  const { status, reason = "", message = "" } = ready;
  const condition = quote(`Ready=${status} (${reason}): ${message}`);
  if (status === "True") return { object, state: "ready", condition };
  if (status === "Unknown" && reason.startsWith("Progressing"))
    return { object, state: "in progress", condition };

  // kustomize-controller also reports its waits as Ready=False.
  const isWaiting =
    ["Progressing", "DependencyNotReady", "HealthCheckCanceled"].includes(reason) ||
    (reason === "ArtifactFailed" && message.includes("artifact not found"));
  const state = isWaiting ? waitingSince(ready.lastTransitionTime, ...edits) : "failing";
  return { object, state, condition };
}

/** Returns the `Ready` condition, unless it is about an earlier spec that Flux has yet to replace. */
function currentReadyCondition(live: LiveManifest): Condition | undefined {
  const conditions = listAt(live, "status.conditions") as Condition[];
  const ready = conditions.find(({ type }) => type === "Ready");
  const { generation = 0 } = live.metadata;
  const isStale = (ready?.observedGeneration ?? generation) < generation;
  return isStale ? undefined : ready;
}

/** Flux's errors repeat a source's URL, whose user, password or query may be a credential. */
function quote(text: string): string {
  const withoutCredentials = oneLine(redact(text))
    .replace(/:\/\/(?!git@)\S*@(?!sha\d+:)/g, `://${redacted}@`)
    .replace(/(:\/\/[^\s?]*\?)[^\s"']+/g, `$1${redacted}`);
  return truncate(withoutCredentials, 400);
}

/** For example `Flux's GitRepository a/b is failing: Ready=False (GitOperationFailed): …`. */
export function formatReadiness({ object, state, condition }: Readiness): string {
  const { namespace, name } = object.metadata;
  const subject = oneLine(`Flux's ${object.kind} ${namespace}/${name} is ${state}`);
  if (state === "missing" || state === "suspended") return `${subject}.`;
  const advice = state === "failing" ? ". Check that Flux's pods run" : " yet";
  return `${subject}: ${condition ?? `no controller has reported on it${advice}.`}`;
}
