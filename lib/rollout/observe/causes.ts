/** Quotes the errors of a node's failing components, so that a failure names its cause. */

import pMap from "p-map";
import type { ComponentError } from "../../clients/talos/diagnostics.ts";
import { blamesDependency } from "../../clients/talos/logs.ts";
import { findFailedVolumes } from "../../machine-config/os-settings.ts";
import { oneLine } from "../../util/lines.ts";
import { truncate } from "../../util/redact.ts";
import { type Condition, probeNames } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { orUnknown } from "../model/wait.ts";
import { controllerConditions, keepsFailing } from "./controllers.ts";
import { mentionsTimeSync } from "./etcd-rules.ts";

const maxErrorLength = 500;

/**
 * Returns one line, such as `kubelet: unknown flag: --x`, for each volume, service, control plane
 * pod and controller that is failing, without secrets. The list is empty if the node does not
 * answer. This takes several requests, and the lines are for display only.
 *
 * @param otherConfigs - Further machine configs, whose secrets are also hidden in the errors.
 * @param quoted - Faults whose errors the caller already shows. Their components are left out.
 */
export async function explainNode(
  { talos, clusterClock }: ReadContext,
  node: NodeRef,
  otherConfigs: readonly string[] = [],
  quoted: readonly Condition[] = [],
): Promise<string[]> {
  const { address, role } = node;
  const now = clusterClock.now();
  const [status = {}, components = [], controllers = []] = await Promise.all([
    orUnknown(talos.osSettings(address, ["volume"])),
    orUnknown(talos.componentErrors(address, role)),
    orUnknown(talos.controllerFailures(address)),
  ]);
  const ofControllers = controllerConditions(node, controllers, now)
    .filter(keepsFailing)
    .map(({ subject, error = "" }) => ({ component: subject.part ?? "", error }));
  const shown = quoted.filter(({ error }) => error).map(({ subject }) => subject.part);
  const ofVolumes = findFailedVolumes(status).map(({ id, error }) => ({ component: id, error }));
  const awaitsTime = components.some(({ error }) => mentionsTimeSync(error));
  const timeError = awaitsTime ? await orUnknown(talos.timeServerError(address)) : undefined;
  const ofTime = timeError ? [{ component: probeNames.TimeServerAnswers, error: timeError }] : [];
  const errors = [...ofTime, ...ofVolumes, ...components, ...ofControllers].filter(
    ({ component }) => !shown.includes(component),
  );
  // Without the node's config, its secrets could not be hidden.
  const configs = errors.length > 0 ? await orUnknown(talos.configs(address)) : undefined;
  if (!configs) return [];

  // An error that blames another component is more likely a consequence, so it comes last.
  errors.sort((a, b) => Number(blamesDependency(a.error)) - Number(blamesDependency(b.error)));
  return errors.map((each) =>
    quoteError(each, [configs.active, configs.persisted, ...otherConfigs]),
  );
}

/** Returns a component's error as one line of limited length, without the configs' secrets. */
export function quoteError({ component, error }: ComponentError, configs: readonly string[]) {
  return truncate(oneLine(`${component}: ${hideQuotedValues(error, configs)}`), maxErrorLength);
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
