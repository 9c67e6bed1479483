/** Pulls images before they are needed, so that a missing one is found while nothing is disrupted. */

import type { Image } from "../../clients/talos/api.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { type NodeImage, nameOf } from "../model/declared.ts";
import type { NodePulls } from "../model/plan.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { attempt, orUnknown, RolloutError, runbook, sleep, waitFor } from "../model/wait.ts";

/** Talos's API makes one attempt, and public registries drop or throttle requests now and then. */
const retryDelaysSeconds = [1, 3];

type Machine = Pick<NodePulls, "hostname" | "address">;

/**
 * The `preflight` step. All nodes pull all of their images at once.
 *
 * @throws {RolloutError} Names every image that a node cannot pull.
 */
export async function pullImages(context: Context, pulls: readonly NodePulls[]): Promise<void> {
  const results = await Promise.allSettled(pulls.map((node) => pullOnNode(context, node)));
  const errors = results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  if (errors.length === 0) return;
  throw (
    errors.find((error) => !(error instanceof RolloutError)) ??
    new RolloutError(
      [
        ...errors.map(({ message }) => message),
        `No healthy node was changed. See ${runbook.pull}.`,
      ].join("\n"),
    )
  );
}

/**
 * Pulls a node's installer, where the `preflight` step has not vouched for it: in a repair, on a
 * machine that this run has configured, and where a failure there was only a warning.
 *
 * @throws {RolloutError} If the node cannot pull it.
 */
export async function pullInstaller(context: Context, node: NodeImage): Promise<void> {
  const { hostname, address, installerImage: reference } = node;
  const images = [{ reference, namespace: "system" }] as const;
  await pullOnNode(context, { hostname, address, images, onFailure: "stop" });
}

async function pullOnNode(context: Context, node: NodePulls): Promise<void> {
  context.report({ type: "phase", phase: "pulling" });
  const results = await Promise.all(node.images.map((image) => pull(context, node, image)));
  const failures = results.filter((failure) => failure !== undefined);
  if (failures.length === 0) return;

  // The error may quote a registry's credentials.
  const configs = await orUnknown(context.talos.configs(node.address));
  const list = hideQuotedValues(failures.join("; "), configs ? [configs.active] : []);
  if (node.onFailure === "stop")
    throw new RolloutError(`${nameOf(node)} was not touched, because it cannot pull ${list}.`);
  context.log(
    `warning: ${nameOf(node)} cannot pull ${list}. Going on, because that may work later in this run`,
  );
}

/** Returns the image and the reason if it cannot be pulled. */
async function pull(context: Context, node: NodePulls, image: Image): Promise<string | undefined> {
  const { reference } = image;
  const tryOnce = () => attempt(context.talos.pullImage(node.address, image));
  context.log(`pulling ${reference} on ${node.hostname}`);

  let error = await tryOnce();
  if (failedAs(error, "unsupported")) {
    context.log(
      `warning: the Talos of ${nameOf(node)} is too old for this talosctl to pull ${reference} in ` +
        "advance. The node pulls it when it needs it",
    );
    return undefined;
  }
  for (const seconds of retryDelaysSeconds) {
    if (!error) break;
    await sleep(context, seconds);
    if (node.onFailure === "stop") await waitForRuntime(context, node);
    error = await tryOnce();
  }
  if (!error) return undefined;
  // Each layer of the error names the image again.
  return `${reference} (${error.message.split(`${reference}: `).at(-1)?.trim()})`;
}

/** A pull also fails while the node is away or booting, which says nothing about the image. */
function waitForRuntime(context: Context, node: Machine): Promise<void> {
  return waitFor(context, nameOf(node), async () => {
    const services = await context.talos.services(node.address);
    if (!services.some(({ name, healthy }) => name === "cri" && healthy))
      throw new RetryableError("its container runtime is not healthy");
  });
}
