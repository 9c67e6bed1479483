/** Finds kinds, namespaces, Secrets and capabilities that the bootstrap needs, and does not get. */
import { fieldAt, listAt, stringAt } from "../../config/apps/documents.ts";
import { type KubernetesObject, releaseKeyOf } from "../../config/apps/types.ts";
import { podSpecOf } from "../../config/apps/workloads.ts";
import type { Stack } from "../../config/load.ts";
import { docLink } from "../../util/paths.ts";
import { isMapping } from "../../util/values.ts";
import { isCrd } from "../objects.ts";
import { errorInRelease, type Finding, unlessUnread, warning } from "./finding.ts";
import { builtInKinds, kindsDefinedBy, qualifiedKindOf } from "./kinds.ts";
import { hookOf, objectsOf, type Source } from "./sources.ts";

/** Returns the file and line of a manifest, or else the folder of the release that renders it. */
const locate = (stack: Stack, source: Source, object: KubernetesObject) =>
  stack.locations.get(object) ?? source.name;

/**
 * Finds kinds that the cluster does not serve when their objects are created. Objects in `after/`
 * and Talos's manifests are exempt, because they wait for their CRDs.
 */
export function checkKinds(stack: Stack, sources: readonly Source[]): Finding[] {
  const builtIn = builtInKinds(stack.kubernetesVersion);
  return sources.flatMap((source) => {
    if (source.state !== "known" || source.type === "after" || source.type === "talos") return [];
    const defined = kindsDefinedBy([...source.earlier.flatMap(objectsOf), ...source.ownCrds]);
    const served = new Set([...builtIn, ...defined]);
    // A hook may run after the chart's templates have created its CRD.
    const own = kindsDefinedBy(source.objects);
    const unserved = source.objects.filter((object) => {
      const kind = qualifiedKindOf(object);
      return !served.has(kind) && !(hookOf(object) && own.includes(kind));
    });
    return [...Map.groupBy(unserved, qualifiedKindOf).values()].flatMap((objects): Finding[] => {
      const [object] = objects;
      const detail = object && describeUnserved(stack, sources, source, object);
      if (!detail) return [];
      const path = locate(stack, source, object);
      // Helm resolves the kinds of all objects but hooks before it creates any.
      return source.type === "release" && precedesOperators(source) && !objects.every(hookOf)
        ? [errorInRelease("rebuild-kinds", source.release, { path, detail })]
        : [warning(path, detail)];
    });
  });
}

/** Whether no operator can have created a CRD yet. Before the CNI, it needs the host's network. */
const precedesOperators = ({ release, earlier }: Extract<Source, { release: unknown }>) =>
  release.cni &&
  earlier.every(
    (source) =>
      source.state === "known" &&
      !source.objects.some((object) => fieldAt(podSpecOf(object), "hostNetwork") === true),
  );

/** Matches the API groups of Kubernetes itself, but not those such as gateway.networking.k8s.io. */
const builtInApi = /^(v\d\w*$|([a-z]+|[a-z]+\.k8s\.io|rbac\.authorization\.k8s\.io)\/)/;

function describeUnserved(
  { kubernetesVersion, configs }: Stack,
  sources: readonly Source[],
  source: Source,
  object: KubernetesObject,
): string | undefined {
  const { apiVersion, kind } = object;
  const provider = sources.find((each) =>
    kindsDefinedBy(objectsOf(each)).includes(qualifiedKindOf(object)),
  );
  if (!provider && builtInApi.test(apiVersion)) {
    const isEnabled = [...configs.values()].some((config) => config.includes(`${apiVersion}=true`));
    const detail = `Kubernetes ${kubernetesVersion} does not serve ${kind} of ${apiVersion}`;
    return isEnabled ? undefined : `${detail} by default. Use a version that it serves`;
  }

  const problem = `nothing installs the CRD of ${kind} (${apiVersion}) before it is used`;
  return `${problem}${unlessUnread(source.earlier)}. ${adviseOnCrd(source, provider)}`;
}

function adviseOnCrd(user: Source, provider: Source | undefined): string {
  if (provider?.type === "release" && provider !== user) {
    const key = releaseKeyOf(provider.release);
    if (user.type !== "release") return `Move the object to the after/ folder of ${key}`;
    if (!provider.earlier.includes(user)) return `Add ${key} to after in its release.yaml`;
  }
  return (
    "Add the chart that has it with lifecycle: crds: " +
    docLink("guides/use-your-flux-repository.md#install-only-a-charts-crds")
  );
}

/**
 * Warns if Cilium's Gateway API is enabled before its CRDs exist. The chart then renders no object
 * of their kinds, and the operator looks for them only when it starts.
 *
 * @see https://github.com/cilium/cilium/pull/28982
 */
export function checkGatewayApi(sources: readonly Source[]): Finding[] {
  return sources.flatMap((source) => {
    if (source.type !== "release" || !source.release.cni) return [];
    if (fieldAt(source.release.values, "gatewayAPI.enabled") !== true) return [];
    const kinds = kindsDefinedBy([...source.earlier, source].flatMap(objectsOf));
    if (kinds.some((kind) => kind.startsWith("gateway.networking.k8s.io/"))) return [];
    const detail =
      `enables gatewayAPI, but nothing installs its CRDs first${unlessUnread(source.earlier)}. ` +
      "Add them to a manifests/ folder, or restart the CNI's operator once they exist";
    return [warning(source.name, detail)];
  });
}

/**
 * Finds containers that ask for a capability which Talos gives to none, and so never start. Cilium's
 * chart asks for SYS_MODULE by default.
 *
 * @see https://docs.siderolabs.com/talos/v1.14/learn-more/process-capabilities
 */
export function checkCapabilities(stack: Stack, sources: readonly Source[]): Finding[] {
  return sources.flatMap((source) =>
    objectsOf(source).flatMap((object): Finding[] => {
      const capability = ["initContainers", "containers"]
        .flatMap((key) => listAt(podSpecOf(object), key))
        .filter((container) => fieldAt(container, "securityContext.privileged") !== true)
        .flatMap((container) => listAt(container, "securityContext.capabilities.add"))
        .find((name) => /^(CAP_)?SYS_(MODULE|BOOT)$/.test(String(name)));
      if (!capability) return [];
      const path = locate(stack, source, object);
      const detail =
        `${object.kind} ${object.metadata.name} asks for the capability ${capability}, so Talos ` +
        "does not start its pods. Remove it from securityContext";
      return source.type === "release" && source.release.cni
        ? [errorInRelease("rebuild-capabilities", source.release, { path, detail })]
        : [warning(path, detail)];
    }),
  );
}

const initialNamespaces = ["default", "kube-system", "kube-public", "kube-node-lease"];

/** Warns of objects in a namespace that nothing creates. */
export function checkNamespaces(stack: Stack, sources: readonly Source[]): Finding[] {
  const created = sources.flatMap(objectsOf).filter(({ kind }) => kind === "Namespace");
  const names = new Set([
    ...initialNamespaces,
    ...[...stack.namespaces, ...created.map(({ metadata }) => metadata)].map(({ name }) => name),
  ]);
  return sources.flatMap((source) =>
    objectsOf(source).flatMap((object) => {
      const { namespace } = object.metadata;
      if (!namespace || names.has(namespace) || isCrd(object)) return [];
      names.add(namespace);
      const detail =
        `nothing creates the namespace ${namespace}${unlessUnread(sources)}. ` +
        `Add ${namespace}/namespace.yaml to the apps folder`;
      return [warning(locate(stack, source, object), detail)];
    }),
  );
}

/** Warns of Secrets that an object requires, and that nothing creates. */
export function checkSecrets(stack: Stack, sources: readonly Source[]): Finding[] {
  const accounted = new Set(sources.flatMap(objectsOf).flatMap(secretsCreatedBy));
  return sources.flatMap((source) => {
    // Charts run such Jobs to generate their pods' certificates and passwords.
    const hasSetupJob = objectsOf(source).some((object) => object.kind === "Job" && hookOf(object));
    const users = objectsOf(source).filter((object) => !(hasSetupJob && podSpecOf(object)));
    return users.flatMap((object) =>
      secretsRequiredBy(object).flatMap((secret) => {
        if (accounted.has(secret)) return [];
        accounted.add(secret);
        const detail =
          `${object.kind} ${object.metadata.name} needs the Secret ${secret}, which the ` +
          `bootstrap does not create${unlessUnread(sources)}. Add it, if no operator creates ` +
          `it: ${docLink("guides/add-an-app.md#add-a-secret")}`;
        return [warning(locate(stack, source, object), detail)];
      }),
    );
  });
}

/** Returns `<namespace>/<name>` of a Secret, or of those that an operator makes from an object. */
function secretsCreatedBy(object: KubernetesObject): string[] {
  const { name, namespace } = object.metadata;
  // Such as a Certificate, an ExternalSecret, a SealedSecret or a OnePasswordItem.
  const target = stringAt(object, "spec.secretName") ?? stringAt(object, "spec.target.name");
  if (target) return [`${namespace}/${target}`];
  return /Secret$|^OnePasswordItem$/.test(object.kind) ? [`${namespace}/${name}`] : [];
}

/** Finds references by Kubernetes's naming conventions, so that it works for any kind. */
function secretsRequiredBy(object: KubernetesObject): string[] {
  const { namespace } = object.metadata;
  const walk = (value: unknown, key: string): string[] => {
    if (Array.isArray(value)) return value.flatMap((item) => walk(item, key));
    if (typeof value === "string") return namesIn(value, key).map((name) => `${namespace}/${name}`);
    if (!isMapping(value) || value.optional === true || ignoredKeys.includes(key)) return [];
    const isReference = /^secret$|secret(Key)?Ref$/i.test(key) || value.kind === "Secret";
    const name = isReference && (stringAt(value, "name") ?? stringAt(value, "secretName"));
    if (name) return [`${stringAt(value, "namespace") ?? namespace}/${name}`];
    return Object.entries(value).flatMap(([childKey, child]) => walk(child, childKey));
  };
  return isCrd(object) ? [] : walk(object.spec, "spec");
}

/** cert-manager writes the first. The second is a HelmRelease's values, which have no convention. */
const ignoredKeys = ["privateKeySecretRef", "values"];

/** A FluxInstance names its Secrets in `spec.sync.pullSecret`, and in its controllers' flags. */
const namesIn = (text: string, key: string): string[] =>
  key === "pullSecret" && text ? [text] : (text.match(/(?<=--sops-age-secret=)[\w.-]+/g) ?? []);
