import type { Plan } from "../../../../lib/rollout/model/plan.ts";

/** A planned upgrade to the next patch release of Talos. */
export const upgrade = {
  type: "upgrade",
  from: "v1.14.1",
  to: "v1.14.2",
  newSchematic: false,
} as const;

/** A plan that is empty except for these fields. */
export const planWith = (fields: Partial<Plan>): Plan => ({
  comparedWith: "cluster",
  isNewCluster: false,
  etcdMembers: [],
  actions: [],
  pulls: [],
  needsBootstrap: false,
  needsReadinessCheck: false,
  held: { talos: false, kubernetes: false },
  paused: [],
  labeledLater: [],
  unread: [],
  adopted: [],
  unmanaged: [],
  absent: [],
  needsComparison: false,
  uncheckedStorage: [],
  workerBatchSize: 1,
  refusals: [],
  blocked: [],
  warnings: [],
  ...fields,
});
