/** The name under which a machine's kubelet registers its Node. */

import { valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/**
 * Returns the Node's name if the kubelet's flag `hostname-override` makes it differ from the
 * hostname. The kubelet converts that name to lower case.
 */
export function nodeNameIn(config: string, hostname: string): string | undefined {
  const flag = valueAt(readSetting(documentsIn(config), "kubeletFlags"), "hostname-override");
  // A flag may have a list of values, of which the last counts.
  const name = String([flag ?? ""].flat().at(-1) ?? "")
    .trim()
    .toLowerCase();
  return name && name !== hostname ? name : undefined;
}
