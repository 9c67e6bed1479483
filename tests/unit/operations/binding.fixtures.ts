/** Shared by the unit and integration tests named binding.test.ts. */

import type { Binding } from "../../../lib/operations/binding.ts";

export const limits = {
  nodes: { c1: "live" },
  formats: {},
  kubernetes: "none",
  bootstraps: false,
  generations: {},
} as const;
export const binding: Binding = { stack: "home", inputs: {}, limits };
