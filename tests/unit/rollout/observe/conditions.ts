import type { Condition } from "../../../../lib/rollout/model/conditions.ts";

/** The node that the conditions are about. */
export const node = { hostname: "c1", address: "192.0.2.11", role: "controlplane" } as const;

/** `True`, or for example `False NoLeader`: what a decision may read of a condition. */
export const outcomeOf = ({ status, reason }: Condition) => `${status} ${reason}`.trim();
