/** The `render` gate. A node does not reboot while Talos cannot render its static pods. */

import { withQuotedErrors } from "../health/facts.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import { renderingFaultsIn, UnmetError } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { waitFor } from "../model/wait.ts";
import { controllerConditions } from "../observe/controllers.ts";

/** After a fix, Talos can take 90 s to restart a controller that has been failing for a while. */
const timeoutSeconds = 120;

/**
 * Waits until none of the controllers that render a node's static pods is failing. A node whose API
 * server is already down has nothing to lose, and its reboot may be the repair.
 *
 * @throws {StopError} Quotes the controller.
 */
export async function waitForStaticPodRendering(context: Context, node: NodeRef): Promise<void> {
  const { talos, clusterClock, overrides } = context;
  const check = async () => {
    const now = clusterClock.now();
    const failures = await talos.controllerFailures(node.address);
    const conditions = controllerConditions(node, failures, now);
    const faults = withoutAllowed(renderingFaultsIn(conditions), allowedIn(context));
    if (faults.length === 0 || (await talos.apiServerState(node.address)) === "down") return;
    // A controller's error may quote the config's secrets.
    const { active } = await talos.configs(node.address);
    throw new UnmetError(withQuotedErrors(faults, [active]));
  };
  await waitFor(context, `${nameOf(node)} to render its control plane pods`, check, {
    code: "pods-not-rendered",
    nodes: [node],
    timeoutSeconds,
    remedies: (faults) =>
      faults.length > 0 ? allowFaults(faults, overrides.allow) : [{ action: "wait" }],
  });
}
