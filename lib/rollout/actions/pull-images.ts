/** Pulls images before they are needed, so that a missing one is found while nothing is disrupted. */

import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { type NodeImage, nameOf } from "../model/declared.ts";
import type { NodePulls, PlannedPull } from "../model/plan.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import {
  allOrErrors,
  attempt,
  orUnknown,
  RolloutError,
  runbook,
  sleep,
  waitFor,
} from "../model/wait.ts";

/** A registry that says this has answered, and would say it again. */
const finalAnswers = /not found|unauthorized|forbidden|denied|manifest unknown/i;

type Machine = Pick<NodePulls, "hostname" | "address">;

/**
 * In the `preflight` step, all nodes pull all of their images at once.
 *
 * @throws {RolloutError} Names every image that a node cannot pull.
 */
export async function pullImages(context: Context, pulls: readonly NodePulls[]): Promise<void> {
  const footer = `No healthy node was changed. See ${runbook.pull}.`;
  await allOrErrors(
    pulls.map((node) => pullOnNode(context, node)),
    footer,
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
  const images = [{ reference, namespace: "system", onFailure: "stop" }] as const;
  await pullOnNode(context, { hostname, address, images });
}

async function pullOnNode(context: Context, node: NodePulls): Promise<void> {
  context.report({ type: "phase", phase: "pulling" });
  const results = await Promise.all(node.images.map((image) => pull(context, node, image)));
  const failed = node.images.flatMap((image, index) => {
    const failure = results[index];
    return failure ? { ...image, failure } : [];
  });
  if (failed.length === 0) return;

  // The error may quote a registry's credentials.
  const configs = await orUnknown(context.talos.configs(node.address));
  const list = hideQuotedValues(
    failed.map(({ failure }) => failure).join("; "),
    configs ? [configs.active] : [],
  );
  if (failed.some(({ onFailure }) => onFailure !== "warn")) {
    const advice = failed.some(({ onFailure }) => onFailure === "config-first")
      ? " Its new config comes after the upgrade. If that config is the fix, keep the running " +
        "versions and schematic, and apply it alone first."
      : "";
    throw new RolloutError(
      `${nameOf(node)} was not touched, because it cannot pull ${list}.${advice}`,
    );
  }
  context.log(
    `warning: ${nameOf(node)} cannot pull ${list}. Going on, because that may work later in this run`,
  );
}

/**
 * Returns the image and the reason if it cannot be pulled. Talos's API makes one attempt, and
 * registries fail or throttle now and then. So this tries three times, and goes on for a fifth of
 * the node timeout if a failure would stop the run and may be temporary.
 */
async function pull(
  context: Context,
  node: Machine,
  image: PlannedPull,
): Promise<string | undefined> {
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
  const stops = image.onFailure !== "warn";
  const deadline = context.clock.now() + context.cluster.nodeTimeoutSeconds / 5;
  for (let attempts = 1; error; attempts++) {
    const mayRecover = stops && !finalAnswers.test(error.message) && context.clock.now() < deadline;
    if (attempts >= 3 && !mayRecover) break;
    await sleep(context, Math.min(2 * attempts - 1, 15));
    if (stops) await waitForRuntime(context, node);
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
