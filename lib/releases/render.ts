/** Renders a chart without giving it access to a cluster. */

import type { HelmTemplate } from "../clients/helm/charts.ts";
import type { ResourceList } from "../clients/kubernetes/discovery.ts";
import { parseRendered, type RenderedObject } from "../config/apps/rendered.ts";
import { orUnknown } from "../rollout/model/wait.ts";
import type { ApiReader, AppsContext } from "./api.ts";
import { isCrd } from "./objects.ts";

/**
 * Returns the objects of a release, including those in `crds/`. They may contain Secrets.
 *
 * @throws {ProgramError} If Helm cannot render the chart.
 * @throws {YAMLError} If a selected document is not YAML.
 */
export async function renderObjects(
  helm: Pick<AppsContext["helm"], "renderChart">,
  release: HelmTemplate,
  select: "all" | "crds",
): Promise<RenderedObject[]> {
  const output = await helm.renderChart(release);
  if (select === "all") return parseRendered(output);
  return parseRendered(output, "CustomResourceDefinition").filter(({ object }) => isCrd(object));
}

/** Reads what a chart sees as `.Capabilities`. */
export async function readCapabilities(api: ApiReader) {
  const [{ gitVersion }, { groups }] = await Promise.all([
    api.get<{ gitVersion: string }>("/version"),
    api.get<{ groups: { versions: { groupVersion: string }[] }[] }>("/apis"),
  ]);
  const lists = groups
    .flatMap(({ versions }) => versions)
    .map(async ({ groupVersion }) => {
      // Like Helm, tolerate an aggregated API whose server is down.
      const list = await orUnknown(api.get<ResourceList>(`/apis/${groupVersion}`));
      const kinds = (list?.resources ?? []).map(({ kind }) => `${groupVersion}/${kind}`);
      return [groupVersion, ...new Set(kinds)];
    });
  return { kubernetesVersion: gitVersion, apiVersions: (await Promise.all(lists)).flat() };
}
