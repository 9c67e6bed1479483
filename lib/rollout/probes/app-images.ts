/**
 * Tests an edit that decides pulls, such as one of a mirror, a name server or a proxy, by pulling an
 * image that the cluster uses from each registry that the edit touches. The other probes pull only
 * from registry.k8s.io.
 */

import type { Pod } from "../../clients/kubernetes/types.ts";
import {
  configuresRegistry,
  findTouchedRegistries,
  isSetUpBy,
  registryOf,
} from "../../machine-config/registry-edits.ts";
import { RetryableError } from "../../util/errors.ts";
import { withoutAllowed } from "../health/faults.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import type { AppImage } from "../model/health-snapshot.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import { isPodReady } from "../model/pods.ts";
import { attempt, waitUpTo } from "../model/wait.ts";
import { anyApiServer, getNode, listActivePods, withApi } from "../observe/kubernetes.ts";
import { judgeStart, problemOfError, withTestPod } from "./probe-pod.ts";
import { type Outcome, passed } from "./result.ts";

/** How long a pull may take, and how long a registry may be away before the edit. */
const pullSeconds = 120;
/** A tenant can name any number of registries, and a tag may have been deleted. */
const limits = { registries: 8, imagesPerRegistry: 3 };

/**
 * Selects the images that a node has to pull after an edit: one from each registry that the edit
 * touches. A registry that already fails only has to work if the edit sets it up.
 */
export async function selectAppImages(
  context: Context,
  node: NodeRef,
  active: string,
  config: string,
): Promise<AppImage[]> {
  const isTouched = findTouchedRegistries(active, config);
  if (!isTouched) return [];
  const images = listAppImages(await withApi(context, listActivePods), node);
  const isNamed = (registry: string) => Number(configuresRegistry(config, registry));
  const touched = [...Map.groupBy(images, ({ image }) => registryOf(image))]
    .filter(([registry]) => isTouched(registry))
    .sort(([a], [b]) => isNamed(b) - isNamed(a))
    .slice(0, limits.registries);

  // One pull follows the other, so that the test needs room for only one pod.
  const selected: AppImage[] = [];
  // Wait in vain only once: the fault may be the node's, and the edit its repair.
  let mayWait = true;
  for (const [registry, candidates] of touched) {
    const isRequired = isSetUpBy(active, config, registry);
    const mayBeAway: boolean = mayWait && !isRequired && !configuresRegistry(active, registry);
    const { image, outcome } = await findPullable(context, node, candidates, mayBeAway);
    if (mayBeAway && mayClear(outcome)) mayWait = false;
    const mayWork = outcome.kind !== "refused" && !isGone(outcome);
    if (outcome.kind === "passed" || (isRequired && mayWork)) selected.push(image);
    else warnOfUntested(context, node, image, outcome);
  }
  return selected;
}

/**
 * Lists the images of running pods, of which a crashing one has pulled its image too. Those that the
 * node has, and that need no secret, come first.
 */
function listAppImages(pods: readonly Pod[], node: NodeRef): AppImage[] {
  const rankOf = ({ spec }: Pod) =>
    2 * Number(hostnameOfNode([node], spec.nodeName ?? "") !== node.hostname) +
    Number(Boolean(spec.imagePullSecrets?.length));
  const all = pods
    .filter((pod) => isPodReady(pod) || pod.status?.phase === "Running")
    .sort((a, b) => rankOf(a) - rankOf(b))
    .flatMap(({ metadata: { namespace }, spec: { containers, imagePullSecrets = [] } }) => {
      const pullSecrets = imagePullSecrets.flatMap(({ name }) => name ?? []);
      return containers
        .filter(({ imagePullPolicy }) => imagePullPolicy !== "Never")
        .map(({ image }) => ({ image, namespace, pullSecrets }));
    });
  return [...Map.groupBy(all, ({ image }) => image).values()].flatMap(([first]) => first ?? []);
}

/** Whether a registry lacks an image, or lacks it for the node's architecture. */
const isGone = (outcome: Outcome) =>
  outcome.kind === "failed" && /not found|manifest unknown/i.test(outcome.error ?? "");

const mayClear = (outcome: Outcome) =>
  ["failed", "unanswered", "overdue"].includes(outcome.kind) && !isGone(outcome);

/**
 * Tries a registry's images, until the result of one says something about the registry.
 *
 * @param mayBeAway - Whether to wait for a registry that fails, because that would end its test.
 */
async function findPullable(
  context: Context,
  node: NodeRef,
  candidates: readonly AppImage[],
  mayBeAway: boolean,
): Promise<{ readonly image: AppImage; readonly outcome: Outcome }> {
  const [image, ...others] = candidates.slice(0, limits.imagesPerRegistry) as [AppImage];
  let outcome = passed as Outcome;
  await waitUpTo(context, mayBeAway ? pullSeconds : 0, `a pull of ${image.image}`, async () => {
    outcome = await pull(context, node, image);
    if (mayClear(outcome)) throw new RetryableError("the registry may be down");
  });
  const triesNext = others.length > 0 && (outcome.kind === "refused" || isGone(outcome));
  return triesNext ? findPullable(context, node, others, mayBeAway) : { image, outcome };
}

/** Pulls the selected images after the edit, and lists the faults that the user does not accept. */
export async function findPullFaults(
  context: Context,
  node: NodeRef,
  images: readonly AppImage[],
): Promise<Condition[]> {
  const faults: Condition[] = [];
  for (const each of images) {
    const outcome = await pull(context, node, each);
    if (outcome.kind === "no-room") warnOfUntested(context, node, each, outcome);
    if (outcome.kind === "passed" || outcome.kind === "no-room") continue;
    faults.push(
      condition(nodeSubject(node, `pull/${registryOf(each.image)}`), "ImagePulls", {
        reason: "PullFailed",
        message: `it cannot pull ${each.image}`,
        error: outcome.error ?? outcome.message,
        ...(outcome.kind !== "failed" && { status: "Unknown" }),
      }),
    );
  }
  return withoutAllowed(faults, allowedIn(context));
}

function warnOfUntested(
  context: Context,
  { hostname }: NodeRef,
  { image }: AppImage,
  { message }: Exclude<Outcome, typeof passed>,
): void {
  const text = `the settings for ${registryOf(image)} were not tested with ${image}: ${message}`;
  warn(context, { about: hostname, text });
}

/**
 * Has a node's kubelet pull an image again. The image never runs: its container needs a ConfigMap
 * that does not exist, which the kubelet only finds out after the pull.
 */
async function pull(context: Context, node: NodeRef, appImage: AppImage): Promise<Outcome> {
  const { image, namespace, pullSecrets } = appImage;
  const envFrom = [{ configMapRef: { name: "phoebe-runs-nothing" } }];
  const container = { name: "pull", image, imagePullPolicy: "Always", envFrom };
  const run = async (): Promise<Outcome> => {
    const api = await anyApiServer(context);
    const nodeName = (await getNode(api, node))?.metadata.name ?? node.hostname;
    // A pod can only use the secrets of its own namespace.
    const secrets = pullSecrets.length > 0 && { namespace, pullSecrets };
    const options = { nodeName, containers: [container], ...secrets };
    return withTestPod({ context, api, timeoutSeconds: pullSeconds }, options, (pod) =>
      pod.watch((status, events, isOverdue) => {
        const reason = status.containerStatuses?.[0]?.state?.waiting?.reason;
        if (reason === "CreateContainerConfigError") return passed;
        const outcome = judgeStart(container.name, status, events, isOverdue);
        return outcome && (outcome.pull ?? passed);
      }),
    );
  };
  const outcome = await attempt(run());
  return outcome instanceof RetryableError ? problemOfError(outcome) : outcome;
}
