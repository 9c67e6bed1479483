/** Quotes the components of a node that do not work, so that a failure names its cause. */

import pMap from "p-map";
import { blamesDependency } from "../../clients/talos/logs.ts";
import { oneLine } from "../../util/lines.ts";
import { truncate } from "../../util/redact.ts";
import type { Condition } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { orUnknown } from "../model/wait.ts";
import { controllerConditions, keepsFailing } from "./controllers.ts";

const maxErrorLength = 500;

/**
 * Returns one line, such as `kubelet: unknown flag: --x`, for each service, control plane pod and
 * controller that is failing, without secrets. A node that does not answer has none. It takes
 * several calls, and its text is for people only.
 *
 * @param otherConfigs - Configs besides the active one whose secrets an error may quote.
 * @param quoted - Faults whose errors the caller shows itself.
 */
export async function explainNode(
  { talos, clock }: ReadContext,
  node: NodeRef,
  otherConfigs: readonly string[] = [],
  quoted: readonly Condition[] = [],
): Promise<string[]> {
  const { address, role } = node;
  const [components = [], controllers = []] = await Promise.all([
    orUnknown(talos.componentErrors(address, role)),
    orUnknown(talos.controllerFailures(address)),
  ]);
  const errors = [
    ...components,
    ...controllerConditions(node, controllers, clock.now())
      .filter(keepsFailing)
      .map(({ subject, error = "" }) => ({ component: subject.part, error })),
  ].filter(
    ({ component }) => !quoted.some(({ subject, error }) => error && subject.part === component),
  );
  // Without the node's config, its secrets could not be hidden.
  const configs = errors.length > 0 ? await orUnknown(talos.configs(address)) : undefined;
  if (!configs) return [];

  // An error that blames another component is more likely a consequence, so it comes last.
  errors.sort((a, b) => Number(blamesDependency(a.error)) - Number(blamesDependency(b.error)));
  return errors.map(({ component, error }) => {
    const text = hideQuotedValues(error, [configs.active, configs.persisted, ...otherConfigs]);
    return `${component}: ${truncate(oneLine(text), maxErrorLength)}`;
  });
}

/** Like `explainNode`, for several nodes. Each line names its node. */
export async function explainNodes(
  context: ReadContext,
  nodes: readonly NodeRef[],
): Promise<string[]> {
  const explain = async (node: NodeRef) =>
    (await explainNode(context, node)).map((line) => `on ${node.hostname}, ${line}`);
  return (await pMap(nodes, explain, { concurrency: 4 })).flat();
}
