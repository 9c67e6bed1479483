/** Renders everything that a new cluster gets, in the order of `components/cluster-apps.ts`. */
import { YAMLError } from "yaml";
import { renderChart } from "../../clients/helm/charts.ts";
import { ProgramError } from "../../clients/process.ts";
import { parseRendered, type RenderedObject } from "../../config/apps/rendered.ts";
import { type KubernetesObject, type Release, releaseKeyOf } from "../../config/apps/types.ts";
import type { Stack } from "../../config/load.ts";
import { isReference, replaceEmbeddedReferences } from "../../config/secrets/references.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { type Documents, readAll } from "../../machine-config/read.ts";
import { isCrd } from "../objects.ts";
import { objectsAfterRelease, prerequisitesOf } from "../observe.ts";
import { renderObjects } from "../render.ts";
import { builtInKinds, kindsDefinedBy } from "./kinds.ts";

/** A release's chart: the path of its archive, or why there is none. */
export type Chart = { readonly path: string } | Exclude<Content, { state: "known" }>;

/** What a source creates. `unknown` if phoebe cannot read it, `broken` if it cannot be installed. */
type Content =
  | {
      readonly state: "known";
      readonly objects: readonly KubernetesObject[];
      /** The CRDs among them that are created before the others. */
      readonly ownCrds: readonly KubernetesObject[];
      /** The hooks that a chart runs at an installation or an upgrade. */
      readonly hooks?: readonly KubernetesObject[];
    }
  | { readonly state: "unknown" | "broken"; readonly reason: string };

/** Objects that are created together. */
export type Source = Content & {
  /** Its folder, or a description, for messages. */
  readonly name: string;
  /** The sources that are complete when this one starts. */
  readonly earlier: readonly Source[];
} & (
    | { readonly type: "talos" | "manifests" }
    | { readonly type: "release" | "after"; readonly release: Release }
  );

/** Returns a source's objects, as far as they are known. */
export const objectsOf = (source: Source) => (source.state === "known" ? source.objects : []);

/** Returns the machine config of the first control plane node, which has Talos's add-ons. */
export function controlPlaneConfig({ nodes, configs }: Stack): Documents {
  const node = nodes.find(({ role }) => role === "controlplane");
  return documentsIn(configs.get(node?.hostname ?? "") ?? "");
}

/**
 * Returns a stack's sources in install order. Each chart sees the CRDs that precede it.
 *
 * @param presentKinds - Further kinds that each chart sees, as `kindsDefinedBy` lists them.
 */
export async function renderSources(
  stack: Stack,
  charts: ReadonlyMap<Release, Chart>,
  presentKinds: readonly string[] = [],
): Promise<Source[]> {
  const render = async (release: Release, earlier: readonly Source[]): Promise<Source> => ({
    ...(await renderRelease(
      release,
      charts.get(release),
      stack.kubernetesVersion,
      earlier,
      presentKinds,
    )),
    type: "release",
    name: release.folder,
    release,
    earlier,
  });

  const talos = talosSources(controlPlaneConfig(stack));
  const stages = [...talos];
  for (const release of stack.releases.filter(({ lifecycle }) => lifecycle === "crds"))
    stages.push(await render(release, talos));
  const { managed, createOnly } = prerequisitesOf(stack);
  for (const objects of [managed, createOnly])
    stages.push({ ...known(objects), type: "manifests", name: "manifests", earlier: [...stages] });

  // Releases that do not wait for each other are installed at the same time.
  const releases = new Map<string, Source>();
  const cni: string[] = [];
  for (const release of stack.releases.filter(({ lifecycle }) => lifecycle !== "crds")) {
    const awaited = [...cni, ...release.after].flatMap((key) => releases.get(key) ?? []);
    const earlier = new Set([...stages, ...awaited.flatMap((each) => [...each.earlier, each])]);
    releases.set(releaseKeyOf(release), await render(release, [...earlier]));
    if (release.cni) cni.push(releaseKeyOf(release));
  }

  const after = stack.releases.map(
    (release): Source => ({
      ...known(objectsAfterRelease(stack, releaseKeyOf(release))),
      type: "after",
      name: release.folder,
      release,
      earlier: [],
    }),
  );
  return [...stages, ...releases.values(), ...after];
}

const known = (objects: readonly KubernetesObject[], ownCrds = objects.filter(isCrd)) =>
  ({ state: "known", objects, ownCrds }) as const;

/** Returns the manifests in a machine config. phoebe downloads none, and resolves no secret. */
function talosSources(config: Documents): Source[] {
  const source = (name: string, content: Content): Source => ({
    ...content,
    type: "talos",
    name,
    earlier: [],
  });
  const inline = readAll(config, "inlineManifests").map((text) =>
    source("an inline manifest of the machine config", parseInline(String(text))),
  );
  const unread = { state: "unknown", reason: "Talos downloads them" } as const;
  const hasUrls = readAll(config, "manifestUrls").length > 0;
  return hasUrls ? [...inline, source("the manifest URLs of the machine config", unread)] : inline;
}

function parseInline(text: string): Content {
  if (isReference(text)) return { state: "unknown", reason: "it is secret" };
  try {
    const objects = parseRendered(replaceEmbeddedReferences(text, () => "secret"));
    return known(objects.map(({ object }) => withNamespace(object, "default")));
  } catch (error) {
    if (!(error instanceof YAMLError)) throw error;
    return { state: "unknown", reason: "it is not valid YAML" };
  }
}

async function renderRelease(
  release: Release,
  chart: Chart = { state: "unknown", reason: "its chart was not loaded" },
  kubernetesVersion: string,
  earlier: readonly Source[],
  presentKinds: readonly string[],
): Promise<Content> {
  if ("state" in chart) return chart;
  const kinds = [
    ...builtInKinds(kubernetesVersion),
    ...presentKinds,
    ...kindsDefinedBy(earlier.flatMap(objectsOf)),
  ];
  const apiVersions = [...new Set(kinds.flatMap((kind) => [kind.replace(/\/\w+$/, ""), kind]))];
  try {
    const template = { ...release, chart: chart.path, kubernetesVersion, apiVersions };
    const select = release.lifecycle === "crds" ? "crds" : "all";
    const rendered = await renderObjects({ renderChart }, { ...template, withHooks: true }, select);
    return contentOf(release, rendered);
  } catch (error) {
    if (!(error instanceof ProgramError || error instanceof YAMLError)) throw error;
    const cause = error.message.replace(/ ?Use --debug flag.*/, "");
    const failure = `does not render for Kubernetes ${kubernetesVersion}`;
    // A chart may fail because it misses a CRD, which an unread source could have.
    const unread = earlier.find(({ state }) => state !== "known");
    return unread
      ? { state: "unknown", reason: `${failure} without ${unread.name}: ${cause}` }
      : { state: "broken", reason: `${failure}: ${cause}` };
  }
}

function contentOf(
  { lifecycle, options, namespace }: Release,
  rendered: readonly RenderedObject[],
): Content {
  if (lifecycle === "crds")
    return known(rendered.map(({ object }) => object).filter((crd) => !hookOf(crd)));
  const installed = rendered.filter(({ object, isTemplate }) => {
    if (!isTemplate) return !options?.skipCrds;
    const hook = hookOf(object);
    return !hook || (hook.includes("install") && !options?.skipHooks);
  });
  const content = known(
    installed.map(({ object }) => withNamespace(object, namespace)),
    installed.filter(({ isTemplate }) => !isTemplate).map(({ object }) => object),
  );
  const hooks = rendered
    .map(({ object }) => object)
    .filter((object) => /install|upgrade/.test(hookOf(object) ?? ""));
  return { ...content, hooks };
}

/** Returns the events at which Helm creates an object, if it is a hook. */
export const hookOf = ({ metadata }: KubernetesObject) => metadata.annotations?.["helm.sh/hook"];

const withNamespace = (object: KubernetesObject, namespace: string): KubernetesObject => ({
  ...object,
  metadata: { ...object.metadata, namespace: object.metadata.namespace || namespace },
});
