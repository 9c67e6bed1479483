/** What the check of removed APIs needs to know. The `preflight` step may get it, so it has no secret. */

import type { NodeRef } from "./declared.ts";

/** An upgrade to the next minor version of Kubernetes, which no API server has yet. */
export interface MinorUpgrade {
  /** The new version, as in `1.37`. */
  readonly minor: string;
  /** The control plane nodes that have joined. */
  readonly members: readonly NodeRef[];
  /** The kinds that phoebe or Talos applies from the stack's files, as `<kind>.<group>`. */
  readonly declaredKinds: readonly string[];
}
