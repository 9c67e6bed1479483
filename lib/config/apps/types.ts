/** The declared apps: namespaces, Helm releases and Kubernetes objects. */
import type { ChartAddress } from "../../clients/helm/charts.ts";
import type { InstallOptions } from "../../clients/helm/install.ts";
import type { Problem } from "../../util/config-error.ts";
import type { Reference } from "../secrets/references.ts";

/** A Helm release, from `release.yaml` and either `values.yaml` or a Flux HelmRelease. */
export interface Release extends ChartRef {
  namespace: string;
  name: string;
  /** The folder of its `release.yaml`, relative to the project. */
  folder: string;
  values: Record<string, unknown>;
  /**
   * `managed`: Pulumi installs and upgrades it. `bootstrap`: installed if absent, then left to
   * Flux. `crds`: only its missing CRDs are created.
   */
  lifecycle: "managed" | "bootstrap" | "crds";
  /** The files that may have its chart and values, relative to the project, unless Flux has those. */
  files?: string[];
  /** Whether runs leave this managed release as it is, once it is installed. */
  paused?: boolean;
  /** Whether it provides the pod network. */
  cni: boolean;
  /** The releases that it waits for, as `<namespace>/<release>`. */
  after: string[];
  /** In seconds. */
  timeout?: number;
  /** Where Flux looks for the release's history, if the user's files say so. */
  storageNamespace?: string;
  options?: InstallOptions;
}

/** A namespace that Pulumi keeps up to date. */
interface Namespace {
  name: string;
  labels: Record<string, string>;
  annotations: Record<string, string>;
}

/** A manifest for the Kubernetes API. */
export interface KubernetesObject {
  apiVersion: string;
  kind: string;
  metadata: {
    name: string;
    namespace?: string;
    labels?: Record<string, string>;
    annotations?: Record<string, string>;
  };
  [field: string]: unknown;
}

/** The objects of one file or folder. */
export interface Manifests {
  /** The `<namespace>/<release>` to apply them after. By default they precede all releases. */
  release?: string;
  /** Set for objects from the user's Flux files: phoebe creates them, and Flux updates them. */
  createOnly?: boolean;
  /** What refers to the Flux files that these objects come from. */
  part?: FluxPart;
  objects: KubernetesObject[];
}

/** What phoebe's own files say about a release that Flux owns. */
export type FluxRelease = Pick<Release, "namespace" | "name" | "lifecycle" | "cni">;

/** A part of the apps that comes from Flux's files. */
export type FluxPart = {
  /** The `release.yaml` or `flux.yaml` that refers to those files. */
  readonly file: string;
} & (
  | { readonly type: "release" | "objects after release"; readonly release: FluxRelease }
  | { readonly type: "objects before releases" }
);

/** A part that is left out, because Flux's files cannot be evaluated. */
export type Unevaluated = FluxPart & {
  readonly causes: readonly string[];
  /** The add-ons that both it and the declared machine configs deploy. */
  readonly replaces?: readonly AddOn[];
};

/** What Talos can deploy, and a release can replace. */
export type AddOn = "cni" | "kube-proxy" | "coredns";

/** Everything that a stack installs in the cluster. */
export interface Apps {
  namespaces: Namespace[];
  /** In dependency order: CRDs, then the CNI, then the others. */
  releases: Release[];
  /** The releases that are skipped, because their `release.yaml` has a `todo`. */
  incompleteReleases: { namespace: string; name: string; problem: Problem }[];
  /** What is missing from the other fields. Only a run that would install it has to stop. */
  unevaluated: Unevaluated[];
  manifests: Manifests[];
  /** The `<file>:<line>` of each object. */
  locations: Map<KubernetesObject, string>;
  /** The `op://` and SOPS references in Secrets. */
  references: Reference[];
  warnings: string[];
}

/** Returns `<namespace>/<release>`. */
export const releaseKeyOf = ({ namespace, name }: Pick<Release, "namespace" | "name">) =>
  `${namespace}/${name}`;

/** Returns `<kind>.<group>/<namespace>/<name>`, which is the same in every API version. */
export function identityOf({ apiVersion, kind, metadata }: KubernetesObject): string {
  const group = apiVersion.includes("/") ? `.${apiVersion.split("/")[0]}` : "";
  return [`${kind}${group}`, metadata.namespace, metadata.name].filter(Boolean).join("/");
}

/** A chart. With `chartMirror`, its repository may be a folder of archives. */
export interface ChartRef extends ChartAddress {
  /** The expected SHA-256 of the archive, as `sha256:<hex>`. */
  readonly digest?: string;
}
