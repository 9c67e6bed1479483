/** Pulls images in advance, so that a missing image is found before anything is disrupted. */

import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { nameOf } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import type { NodePulls, PlannedPull } from "../model/plan.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { attempt, orUnknown, sleep, waitFor } from "../model/wait.ts";
import { StopError } from "../stop/error.ts";
import { edit } from "../stop/remedy.ts";

/**
 * Matches the registry errors that a retry would not fix. Image Factory answers 400 if a version of
 * Talos lacks an extension or the overlay of a schematic.
 */
const permanentErrors = /not found|unauthorized|forbidden|denied|manifest unknown|400 Bad Request/i;

const checkExtensions = edit(
  "Check that this version of Talos has each extension and the overlay of the schematic.",
);

/**
 * Pulls all of a node's images at once.
 *
 * @throws {StopError} Names every image that the node cannot pull, and needs.
 */
export async function pullImages(context: Context, node: NodePulls): Promise<void> {
  context.report({ type: "phase", phase: "pulling" });
  const results = await Promise.all(node.images.map((image) => pull(context, node, image)));
  const failed = node.images.flatMap((image, index) => {
    const failure = results[index];
    return failure ? { ...image, failure } : [];
  });
  if (failed.length === 0) return;

  // The error may quote a registry's credentials.
  const configs = await orUnknown(context.talos.configs(node.address));
  const facts = failed.map(({ failure }) =>
    hideQuotedValues(failure, configs ? [configs.active] : []),
  );
  if (failed.some(({ onFailure }) => onFailure !== "warn")) {
    const needsConfig = failed.some(({ onFailure }) => onFailure === "config-first");
    throw new StopError({
      code: needsConfig ? "image-needs-config" : "image-unavailable",
      nodes: [node],
      facts,
      remedies: facts.some((fact) => /installer.*400 Bad Request/.test(fact))
        ? [checkExtensions]
        : [],
      mayClear: !facts.some((fact) => permanentErrors.test(fact)),
    });
  }
  warn(context, {
    text:
      `${nameOf(node)} cannot pull ${facts.join("; ")}. Continuing, because the pull ` +
      "may work later in this run",
  });
}

/**
 * Pulls an image. Returns undefined on success, and otherwise the image and the reason.
 *
 * Talos's API makes one attempt, and registries fail or throttle now and then. So this tries three
 * times, and keeps trying for a fifth of the node timeout if a failure would stop the run and may
 * be temporary.
 */
async function pull(context: Context, node: NodePulls, image: PlannedPull) {
  const { reference } = image;
  const tryOnce = () => attempt(context.talos.pullImage(node.address, image));
  context.log(`pulling ${reference} on ${node.hostname}`);

  let error = await tryOnce();
  if (failedAs(error, "unsupported")) {
    warn(context, {
      text:
        `the Talos of ${nameOf(node)} is too old for this talosctl to pull ${reference} in ` +
        "advance. The node pulls it when it needs it",
    });
    return undefined;
  }
  const isRequired = image.onFailure !== "warn";
  const deadline = context.clock.now() + context.cluster.nodeTimeoutSeconds / 5;
  for (let attempts = 1; error; attempts++) {
    const isTemporary = !permanentErrors.test(error.message);
    const keepsTrying = isRequired && isTemporary && context.clock.now() < deadline;
    if (attempts >= 3 && !keepsTrying) break;
    await sleep(context, Math.min(2 * attempts - 1, 15)); // 1, 3, 5 … 15 seconds.
    if (isRequired) await waitForRuntime(context, node);
    error = await tryOnce();
  }
  if (!error) return undefined;
  // Keep only the innermost cause, because each wrapping of the error names the image again.
  return `${reference} (${error.message.split(`${reference}: `).at(-1)?.trim()})`;
}

/** Waits for the node's container runtime. Without it, a pull fails whatever the image is. */
function waitForRuntime(context: Context, node: NodePulls): Promise<void> {
  return waitFor(context, nameOf(node), async () => {
    const services = await context.talos.services(node.address);
    if (!services.some(({ name, healthy }) => name === "cri" && healthy))
      throw new RetryableError("its container runtime is not healthy");
  });
}
