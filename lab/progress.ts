/** Turns Pulumi's engine events into "steps done out of the total". */
import type { EngineEvent, StepEventMetadata } from "@pulumi/pulumi/automation/index.js";
import { resourceNameOf } from "../cli/up/changes.ts";

/** Labels of the steps that every cluster has, by resource name. */
const clusterSteps = {
  bootstrap: "etcd bootstrap",
  ready: "all nodes Ready",
  backup: "first etcd snapshot",
};

/**
 * Counts the steps of `pulumi up`. Pulumi learns of a resource only when its dependencies exist, so
 * the total comes from the stack: one step per node and per release, and {@link clusterSteps}.
 */
export class BringUpProgress {
  readonly total: number;
  readonly #labels: ReadonlyMap<string, string>;
  readonly #done = new Set<string>();
  /** The latest message of each resource that is still running, by URN. */
  readonly #activities = new Map<string, string>();

  constructor(hostnames: readonly string[], releaseCount: number) {
    this.#labels = new Map([
      ...hostnames.map((hostname) => [`${hostname}-apply`, `node ${hostname}`] as const),
      ...Object.entries(clusterSteps),
    ]);
    this.total = this.#labels.size + releaseCount;
  }

  /** Returns a line such as "[2/9] node c1: done" if the event completes a step. */
  record({ diagnosticEvent, resOutputsEvent }: EngineEvent): string | undefined {
    if (diagnosticEvent?.urn && diagnosticEvent.ephemeral)
      this.#activities.set(
        diagnosticEvent.urn,
        diagnosticEvent.message.trim().split("\n")[0] ?? "",
      );
    if (!resOutputsEvent) return undefined;

    const { metadata } = resOutputsEvent;
    this.#activities.delete(metadata.urn);
    const label = this.#labelOf(metadata);
    if (!label || this.#done.has(label)) return undefined;
    this.#done.add(label);
    return `${this.#counter()} ${label}: ${metadata.op === "same" ? "unchanged" : "done"}`;
  }

  /** Describes what the run is doing now. */
  status(): string {
    const [urn, message] = [...this.#activities].at(-1) ?? [];
    return `${this.#counter()} ${urn ? `${resourceNameOf(urn)}: ${message}` : "running pulumi up"}`;
  }

  #labelOf({ urn, new: state }: StepEventMetadata): string | undefined {
    // Components finish before their children do.
    if (!state?.custom) return undefined;
    if (state.parent.includes(":HelmRelease::")) return `release ${resourceNameOf(state.parent)}`;
    return state.type === "command:local:Command"
      ? this.#labels.get(resourceNameOf(urn))
      : undefined;
  }

  #counter(): string {
    return `[${String(this.#done.size).padStart(String(this.total).length)}/${this.total}]`;
  }
}
