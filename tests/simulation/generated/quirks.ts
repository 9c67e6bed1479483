/** The slow pods, budgets and lasting faults of an ordinary cluster. None makes a rollout harmful. */
import type { Simulation } from "../simulation.ts";

/** All of them. */
export const quirks = [
  "slowApp",
  "localVolume",
  "budgetWithRoom",
  "budgetOfOne",
  "barePod",
  "database",
  "lackingReplicas",
] as const;
/** The name of one. */
export type Quirk = (typeof quirks)[number];

/** Whether it has replicas, so that a rollout has to stop if a node is lost. */
export const needsNodes = (quirk: Quirk) => quirk === "budgetWithRoom" || quirk === "database";

/** @param seed - Chooses the nodes. */
export function addQuirk({ cluster }: Simulation, quirk: Quirk, seed: number): void {
  const { workloads, storage, machines } = cluster;
  const hostnames = machines.map(({ hostname }) => hostname);
  const offset = (seed + quirks.indexOf(quirk)) % hostnames.length;
  const all = [...hostnames.slice(offset), ...hostnames.slice(0, offset)];
  const on = all.slice(0, 1);
  const budget = { minAvailable: 1 };
  const add: Record<Quirk, () => unknown> = {
    slowApp: () => workloads.add("Deployment", "slow", { on, startSeconds: 200 }),
    localVolume: () =>
      workloads.add("StatefulSet", "local", { on, pinnedBy: "volume", startSeconds: 120 }),
    budgetWithRoom: () =>
      workloads.add("Deployment", "pair", { on, replicas: 2, startSeconds: 120, budget }),
    budgetOfOne: () => workloads.add("Deployment", "single", { on, budget }),
    barePod: () => workloads.add("Pod", "debug", { on, stopSeconds: 30 }),
    database: () => all.length > 1 && storage.addDatabase("pg", all.slice(0, 3)),
    lackingReplicas() {
      if (storage.kind === "longhorn") storage.unschedulable.set("library", 1);
    },
  };
  add[quirk]();
}
