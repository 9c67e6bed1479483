/** Keeps the resources of the apps that cannot be evaluated, so that no preview shows a deletion. */

import * as pulumi from "@pulumi/pulumi";
import { type Apps, releaseKeyOf } from "../lib/config/apps/types.ts";
import { unevaluatedReleasesIn } from "../lib/config/apps/unevaluated.ts";
import { prerequisitesOf } from "../lib/releases/observe.ts";
import type { AppAccess } from "./helm-release.ts";
import { Step } from "./step.ts";

/**
 * Registers steps that do nothing, under the names that `ClusterApps` gives to the steps of those
 * apps. Such a step ignores its request until it has work, so Pulumi sees no change.
 */
export function keepUnevaluatedSteps(
  stack: Pick<Apps, "releases" | "manifests" | "unevaluated">,
  access: AppAccess,
  apps: pulumi.Resource,
): void {
  const keep = (name: string, parent: pulumi.Resource) => {
    const request = { kind: "app", ...access, task: { kind: "objects", objects: [] } } as const;
    new Step(name, { request, trigger: { when: "new-or-missing", isMissing: false } }, { parent });
  };
  const keys = unevaluatedReleasesIn(stack).map(releaseKeyOf);
  for (const key of keys)
    keep(key, new pulumi.ComponentResource("phoebe:index:HelmRelease", key, {}, { parent: apps }));

  // `ClusterApps` creates the step after a release only if it has both the release and objects.
  const withObjects = new Set(stack.manifests.flatMap(({ release }) => release ?? []));
  const withUnknownObjects = new Set(
    stack.unevaluated.flatMap((part) =>
      part.type === "objects after release" ? releaseKeyOf(part.release) : [],
    ),
  );
  const registered = withObjects.intersection(new Set(stack.releases.map(releaseKeyOf)));
  const declared = withObjects.intersection(new Set(keys)).union(withUnknownObjects);
  for (const key of declared.difference(registered)) keep(`${key}-after`, apps);

  if (!stack.unevaluated.some(({ type }) => type === "objects before releases")) return;
  const kinds = prerequisitesOf(stack).createOnly.map(({ kind }) => kind);
  if (!kinds.includes("Namespace")) keep("flux-namespaces", apps);
  if (kinds.every((kind) => kind === "Namespace")) keep("flux-manifests", apps);
}
