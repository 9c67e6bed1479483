/** The Secrets and ConfigMaps without which Flux cannot read the repository. */
import { fieldAt, kindOf, listAt, objectNameOf, stringAt } from "../config/apps/documents.ts";
import { namespaceOf, type Sync } from "../config/apps/flux/sync.ts";
import type { FluxTree } from "../config/apps/flux/tree.ts";

/** An object that has to exist before Flux runs. */
export interface NeededObject {
  readonly kind: "Secret" | "ConfigMap";
  readonly namespace: string;
  readonly name: string;
  /** Completes "Flux needs it to …". */
  readonly purpose: string;
}

/**
 * Returns the credentials of the root's source, the keys that Kustomizations decrypt with, and the
 * sources of variables that Flux cannot create itself.
 */
export function findNeededObjects(tree: FluxTree): NeededObject[] {
  const needed = [...pullSecretOf(tree), ...controllerKeysOf(tree)];
  const syncs: Sync[] = [];
  const keyOf = (sync: Sync) =>
    stringAt(sync.kustomization.content, "spec.decryption.secretRef.name");
  tree.search((sync) => {
    syncs.push(sync);
    const name = keyOf(sync);
    // Once a parent can decrypt, it usually passes the key on to other namespaces itself.
    if (name && !sync.parent?.lineage.some((each) => keyOf(each) === name)) {
      const namespace = namespaceOf(sync.kustomization) ?? "flux-system";
      needed.push({ kind: "Secret", namespace, name, purpose: "decrypt SOPS files" });
    }
    return [];
  });
  needed.push(...findVariableSources(tree, syncs));
  return [...new Map(needed.map((each) => [identify(each), each])).values()];
}

const identify = ({ kind, namespace, name }: NeededObject) => `${kind}/${namespace}/${name}`;

/** Returns the sources in `substituteFrom` without which a Kustomization applies nothing. */
const requiredSourcesOf = ({ kustomization }: Sync): NeededObject[] =>
  listAt(kustomization.content, "spec.postBuild.substituteFrom")
    .filter((each) => fieldAt(each, "optional") !== true)
    .map((each) => ({
      kind: stringAt(each, "kind") === "Secret" ? "Secret" : "ConfigMap",
      namespace: namespaceOf(kustomization) ?? "flux-system",
      name: stringAt(each, "name") ?? "",
      purpose: "substitute variables",
    }));

/**
 * Returns the required sources that nothing applies, or only a Kustomization that waits for them.
 * A running cluster hides this, because it already has them.
 *
 * @param syncs - All Kustomizations, parents first.
 */
function findVariableSources({ repository }: FluxTree, syncs: readonly Sync[]): NeededObject[] {
  // The other namespaces usually get a copy of the first source with a name.
  const byName = Map.groupBy(syncs.flatMap(requiredSourcesOf), (each) => each.kind + each.name);
  return [...byName.values()]
    .flatMap((sources) => sources.slice(0, 1))
    .filter((source) => {
      const { kind, name } = source;
      // Such as an ExternalSecret, a SealedSecret or a OnePasswordItem.
      const generators = (kind === "Secret" ? repository.search(name) : []).filter(
        (each) =>
          /.Secret$|^OnePasswordItem$/.test(kindOf(each) ?? "") &&
          (stringAt(each.content, "spec.target.name") ?? objectNameOf(each)) === name,
      );
      const providers = [...repository.declarationsOf(kind, name), ...generators];
      const waits = (sync: Sync) =>
        sync.lineage.flatMap(requiredSourcesOf).map(identify).includes(identify(source));
      return !syncs.some(
        (sync) => providers.some(({ path }) => sync.files.has(path)) && !waits(sync),
      );
    });
}

/** Returns the key with which kustomize-controller decrypts for all Kustomizations, if it has one. */
function controllerKeysOf({ root }: FluxTree): NeededObject[] {
  const patches = JSON.stringify(listAt(root.start?.instance?.content, "kustomize.patches"));
  return (patches.match(/(?<=--sops-age-secret=)[\w.-]+/g) ?? []).map((name) => ({
    kind: "Secret",
    namespace: "flux-system",
    name,
    purpose: "decrypt SOPS files",
  }));
}

function pullSecretOf(tree: FluxTree): NeededObject[] {
  const { start, sync } = tree.root;
  if (!start || !sync) return [];
  const namespace = namespaceOf(sync.kustomization) ?? "flux-system";
  const needed = (name?: string): NeededObject[] =>
    name ? [{ kind: "Secret", namespace, name, purpose: "fetch the repository" }] : [];
  if (!start.kustomization) return needed(stringAt(start.instance?.content, "sync.pullSecret"));

  const [kind = "", name = ""] = ["kind", "name"].map((key) =>
    stringAt(sync.kustomization.content, `spec.sourceRef.${key}`),
  );
  const source = sync.objects(kind).find(({ document }) => objectNameOf(document) === name);
  // `flux bootstrap` names the Secret like the source.
  return needed(source ? stringAt(source.document.content, "spec.secretRef.name") : name);
}
