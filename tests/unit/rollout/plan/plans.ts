import type { Declared } from "../../../../lib/rollout/model/declared.ts";
import type { Plan } from "../../../../lib/rollout/model/plan.ts";
import type { Observed } from "../../../../lib/rollout/observe/observe.ts";
import type { PlanSources } from "../../../../lib/rollout/plan/sources.ts";

/** A planned upgrade to the next patch release of Talos. */
export const upgrade = {
  type: "upgrade",
  from: "v1.14.1",
  to: "v1.14.2",
} as const;

/** A plan that is empty except for these fields. */
export const planWith = (fields: { [Group in keyof Plan]?: Partial<Plan[Group]> }): Plan => ({
  work: {
    isNewCluster: false,
    actions: [],
    workerBatchSize: 1,
    pulls: [],
    needsBootstrap: false,
    needsReadinessCheck: false,
    needsComparison: false,
    labeledLater: [],
    leftAlone: [],
    newNodes: [],
    unverifiedReleases: [],
    releaseOrder: "after nodes",
    ...fields.work,
  },
  prevented: {
    refusals: [],
    blocked: [],
    postponed: { talos: false, kubernetes: false },
    ...fields.prevented,
  },
  shown: {
    comparedWith: "cluster",
    unreachable: [],
    etcdMembers: { names: [], source: "etcd" },
    hasRecentSnapshot: false,
    releases: [],
    paused: [],
    unread: [],
    adopted: [],
    unmanaged: [],
    warnings: [],
    expectedStops: [],
    ...fields.shown,
  },
});

/** The sources of an update that has no preview, no snapshot and no second round of observation. */
export const sourcesOf = (declared: Declared, observed: Observed): PlanSources => ({
  mode: "up",
  declared,
  observed,
  allowedForRun: [],
  confirmed: [],
  snapshot: "none",
});
