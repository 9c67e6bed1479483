/**
 * How Talos behaves, as seen through `TalosClient`. `talos-contract.test.ts` in tests/simulation
 * holds the model to these clauses, and the file of that name in tests/e2e holds the lab to them.
 * `machines.test.ts` runs them on real machines.
 *
 * If they disagree, real machines, their recordings (tests/unit/clients/talos/recorded) and Talos's
 * source decide what to fix. A clause never asks which implementation it runs against.
 */
import { bringUp } from "./bring-up.ts";
import { changes } from "./changes.ts";
import { etcd } from "./etcd.ts";

/** The titles and checks, in the order in which they must run. They follow one cluster's life. */
export const contract = Object.entries({ ...bringUp, ...changes, ...etcd });
