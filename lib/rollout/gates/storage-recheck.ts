/**
 * Notices what fails in storage between the `storage` gate and a node's reboot, which a drain and
 * an installation can separate by many minutes. The gate itself cannot be repeated, because the
 * drain degrades storage. So phoebe compares the copies on the other nodes.
 */

import { RetryableError } from "../../util/errors.ts";
import { abbreviate } from "../../util/strings.ts";
import { severitiesOf, withoutAllowed, worseThan } from "../health/faults.ts";
import type { Severities } from "../model/baseline.ts";
import { messagesOf } from "../model/conditions.ts";
import { allowedIn, type ReadContext } from "../model/context.ts";
import { anyApiServer, getNode } from "../observe/kubernetes.ts";
import {
  awaitedIn,
  listWorkingCopies,
  readStorage,
  type WorkingCopies,
} from "../observe/storage/checks.ts";
import { StalePlanError } from "../stop/error.ts";
import { readHealthyStorage, type StorageRequest } from "./storage.ts";

/** How long a copy may be down before the change starts over, as after a database's switchover. */
const patienceSeconds = 30;

/** The state of storage in which a node was allowed to go down. */
export interface PassedStorage {
  readonly nodeName: string | undefined;
  /** Only the data of which the node has a working copy. Its reboot costs other data nothing. */
  readonly copies: WorkingCopies;
  readonly problems: Severities;
}

/**
 * Makes the gate's last reading, and returns the state that has passed. Undefined if it has not.
 *
 * The report does not list the copies, so they are listed before and after it, and the better list
 * counts. A copy that fails or recovers meanwhile is then expected to work.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function readPassedStorage(
  context: ReadContext,
  request: StorageRequest,
): Promise<PassedStorage | undefined> {
  const api = await anyApiServer(context);
  const [kubeNode, before] = await Promise.all([
    getNode(api, request.node),
    listWorkingCopies(api),
  ]);
  const report = await readHealthyStorage(context, request);
  if (!report) return undefined;
  const nodeName = kubeNode?.metadata.name;
  const own = [...before, ...(await listWorkingCopies(api))]
    .filter(([, nodeNames]) => nodeNames.some((each) => each === nodeName))
    // Of two entries for the same data, the map keeps the later one.
    .sort(([, a], [, b]) => a.length - b.length);
  return { nodeName, copies: new Map(own), problems: severitiesOf(awaitedIn(report)) };
}

/**
 * Returns a precondition's check that storage is no worse than when it passed. The check throws a
 * `RetryableError` at first, and then a `StalePlanError`. Planning again uncordons the node, which
 * brings its own copies back, and then waits at the gate.
 */
export function storageRechecker(
  context: ReadContext,
  passed: PassedStorage,
  { isDrained }: { readonly isDrained?: boolean },
): () => Promise<void> {
  let failingSince: number | undefined;
  return async () => {
    const api = await anyApiServer(context);
    const facts = findLostCopies(passed, await listWorkingCopies(api));
    if (!isDrained) {
      const worse = worseThan(passed.problems, awaitedIn(await readStorage(context, api)));
      facts.push(...messagesOf(withoutAllowed(worse, allowedIn(context))));
    }
    if (facts.length === 0) {
      failingSince = undefined;
      return;
    }
    const message = abbreviate(facts, "; ");
    failingSince ??= context.clock.now();
    if (context.clock.now() - failingSince < patienceSeconds) throw new RetryableError(message);
    throw new StalePlanError(`Storage is worse than when it was checked: ${message}`);
  };
}

/** Describes the data that has fewer working copies on other nodes. Deleted data does not count. */
function findLostCopies({ nodeName, copies }: PassedStorage, current: WorkingCopies): string[] {
  const countElsewhere = (nodeNames: readonly string[]) =>
    nodeNames.filter((each) => each !== nodeName).length;
  return [...copies].flatMap(([name, earlier]) => {
    const [before, now] = [countElsewhere(earlier), countElsewhere(current.get(name) ?? earlier)];
    return now < before ? `${name} on other nodes: ${before - now} of ${before} failed` : [];
  });
}
