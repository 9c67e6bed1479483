/** Infers the contract that a machine config was generated with. */

import { renderDefaults } from "../../config/machines/render.ts";
import type { Cluster } from "../../config/schema.ts";
import {
  contractWithForm,
  isPartOf,
  settingsInNonDefaultForm,
} from "../../machine-config/forms.ts";
import type { Form } from "../../machine-config/settings/row.ts";
import { diffTrees } from "../../util/diff.ts";
import type { SourceNode } from "./read.ts";

/** The search stops at a contract that differs in this many more paths than the best so far. */
const tolerance = 4;

/** Returns the contract whose defaults are closest to a node's config. The newest wins a tie. */
export async function findContract(
  cluster: Pick<Cluster, "clusterName" | "endpoint" | "talosVersion" | "kubernetesVersion">,
  { role, documents, forms }: SourceNode,
): Promise<string> {
  const differingPaths = async (talosContract: string) => {
    const defaults = await renderDefaults({ ...cluster, talosContract, role });
    const differences = diffTrees(Object.fromEntries(defaults), Object.fromEntries(documents));
    return differences.map(({ path }) => path.filter(Boolean).join("."));
  };

  // Counts the differing paths. A setting in the form that this contract does not generate counts
  // once, and its values are compared with the defaults of a contract that does.
  const distanceTo = async (contract: string) => {
    const inOtherForm = settingsInNonDefaultForm(forms, contract, role);
    const paths = new Set(
      (await differingPaths(contract)).filter(
        (path) => !inOtherForm.some((name) => isPartOf(name, path)),
      ),
    );
    for (const name of inOtherForm) {
      const others = await differingPaths(contractWithForm(name, forms[name] as Form));
      for (const path of others) if (isPartOf(name, path)) paths.add(path);
    }
    return paths.size + inOtherForm.length;
  };

  let best = { contract: "", distance: Number.POSITIVE_INFINITY };
  for (let minor = Number(cluster.talosVersion.split(".")[1]); minor >= 0; minor--) {
    const contract = `v1.${minor}`;
    const distance = await distanceTo(contract);
    if (distance > best.distance + tolerance) break;
    if (distance < best.distance) best = { contract, distance };
  }
  return best.contract;
}
