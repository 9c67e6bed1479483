/**
 * Takes what Flux owns out of the apps if a check finds fault with it after it was read. It then
 * counts as unevaluated (unevaluated.ts), and stops only a run that needs it.
 */

import { join } from "node:path";
import {
  type AddOn,
  type Apps,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
  type Unevaluated,
} from "./types.ts";

/** @param causeOf - Says what is wrong with an object from Flux's files, if anything. */
export function leaveOutObjects<T extends Pick<Apps, "manifests" | "locations" | "unevaluated">>(
  apps: T,
  causeOf: (object: KubernetesObject) => string | undefined,
): T {
  const locations = new Map(apps.locations);
  const unevaluated = [...apps.unevaluated];
  const manifests = apps.manifests.flatMap((group) => {
    const { part } = group;
    const objects = group.objects.filter((object) => {
      const cause = part && causeOf(object);
      if (!cause) return true;
      unevaluated.push({ ...part, causes: [`${locations.get(object)}: ${cause}`] });
      locations.delete(object);
      return false;
    });
    return objects.length > 0 ? { ...group, objects } : [];
  });
  return { ...apps, manifests, locations, unevaluated };
}

/** A release that Flux owns, and that replaces an add-on which Talos deploys. */
export interface Clash {
  readonly release: Release;
  readonly addOn: AddOn;
  readonly cause: string;
}

export function leaveOutReleases(apps: Apps, clashes: readonly Clash[]): Apps {
  const keys = clashes.map(({ release }) => releaseKeyOf(release));
  const releases = apps.releases
    .filter((release) => !keys.includes(releaseKeyOf(release)))
    .map((release) => ({ ...release, after: release.after.filter((key) => !keys.includes(key)) }));
  const parts = [...Map.groupBy(clashes, ({ release }) => release)].map(
    ([{ folder, namespace, name, lifecycle, cni }, own]): Unevaluated => ({
      type: "release",
      file: join(folder, "release.yaml"),
      release: { namespace, name, lifecycle, cni },
      causes: [...new Set(own.map(({ cause }) => cause))],
      replaces: [...new Set(own.map(({ addOn }) => addOn))],
    }),
  );
  return { ...apps, releases, unevaluated: [...apps.unevaluated, ...parts] };
}
