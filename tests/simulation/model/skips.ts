/** Decides, from the model's own state, whether a `skip/` name still holds. */
import type { Gate } from "../../../lib/rollout/model/gate-table.ts";
import type { Machine } from "./machine.ts";
import type { Process } from "./process.ts";

/** Remembers what each skip was used for. */
export class Skips {
  readonly #firstUses = new Map<string, { process: Process; state: string }>();

  /** @param machine - Undefined for a Kubernetes upgrade, which any member may be named for. */
  excuses(process: Process, machine: Machine | undefined, gate: Gate): boolean {
    return process.run.overrides.allow.some((skip) => {
      const [kind, name, hostname, id] = skip.split(/[/@]/);
      if (kind !== "skip" || name !== gate) return false;
      if (!machine) return id !== undefined && hostname?.startsWith("c");
      if (hostname !== machine.hostname) return false;
      return id ? this.#isFirstChange(skip, process, machine) : isRepair(process, machine);
    });
  }

  /** A skip with an ID covers one change. Another process may retry it if nothing has changed. */
  #isFirstChange(skip: string, process: Process, { boots, active }: Machine): boolean {
    const state = `${boots} ${active?.text}`;
    const first = this.#firstUses.get(skip) ?? { process, state };
    this.#firstUses.set(skip, first);
    return first.process === process || first.state === state;
  }
}

/** Whether the machine was unhealthy while the process ran, or is being removed or restored. */
function isRepair({ run, startedAt }: Process, machine: Machine): boolean {
  const isReplaced =
    run.isRestore || machine.awaitsRestore || run.confirmedRemoval === machine.hostname;
  // Talos reports a member that its firewall has cut off as unhealthy.
  return isReplaced || !!machine.bootConfig?.blocksEtcd || machine.fullyHealthySince > startedAt;
}
