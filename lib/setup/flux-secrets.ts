/** The Secrets without which Flux cannot start, because it needs them to read the repository. */
import { objectNameOf, stringAt } from "../config/apps/documents.ts";
import { namespaceOf, type Sync } from "../config/apps/flux/sync.ts";
import type { FluxTree } from "../config/apps/flux/tree.ts";

/** A Secret that has to exist before Flux runs. */
export interface NeededSecret {
  readonly namespace: string;
  readonly name: string;
  /** Completes "Flux needs it to …". */
  readonly purpose: string;
}

/** Returns the credentials of the root's source, and the keys that Kustomizations decrypt with. */
export function findNeededSecrets(tree: FluxTree): NeededSecret[] {
  const secrets = pullSecretOf(tree);
  const keyOf = (sync: Sync) =>
    stringAt(sync.kustomization.content, "spec.decryption.secretRef.name");
  tree.search((sync) => {
    const name = keyOf(sync);
    // Once a parent can decrypt, it usually passes the key on to other namespaces itself.
    if (name && !sync.parent?.lineage.some((each) => keyOf(each) === name)) {
      const namespace = namespaceOf(sync.kustomization) ?? "flux-system";
      secrets.push({ namespace, name, purpose: "decrypt SOPS files" });
    }
    return [];
  });
  const byKey = new Map(secrets.map((each) => [`${each.namespace}/${each.name}`, each]));
  return [...byKey.values()];
}

function pullSecretOf(tree: FluxTree): NeededSecret[] {
  const { start, sync } = tree.root;
  if (!start || !sync) return [];
  const namespace = namespaceOf(sync.kustomization) ?? "flux-system";
  const needed = (name?: string) =>
    name ? [{ namespace, name, purpose: "fetch the repository" }] : [];
  if (!start.kustomization) return needed(stringAt(start.instance?.content, "sync.pullSecret"));

  const [kind = "", name = ""] = ["kind", "name"].map((key) =>
    stringAt(sync.kustomization.content, `spec.sourceRef.${key}`),
  );
  const source = sync.objects(kind).find(({ document }) => objectNameOf(document) === name);
  // `flux bootstrap` names the Secret like the source.
  return needed(source ? stringAt(source.document.content, "spec.secretRef.name") : name);
}
