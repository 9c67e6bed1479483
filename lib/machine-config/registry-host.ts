/** Finds the host that a node contacts to pull an image. */

import { hostOf, isLoopback } from "../util/address.ts";
import { valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { readAll, readSetting } from "./read.ts";

/**
 * Returns the first URL outside the node on its way to a registry: that of its proxy, or else of a
 * mirror, or else of the registry itself. The URL may have credentials.
 *
 * @returns Undefined if the config has no valid URL there, or allows only mirrors on the node.
 */
export function firstHopTo(registry: string, config: string): URL | undefined {
  const documents = documentsIn(config);
  const variables = readSetting(documents, "environmentVariables");
  const proxy = valueAt(variables, "https_proxy") || valueAt(variables, "HTTPS_PROXY");

  const mirrors = readAll(documents, "mirrorsByRegistry");
  const mirror = [registry, "*"]
    .flatMap((name) =>
      mirrors.map((each) => (valueAt(each, "name") === name ? each : valueAt(each, name))),
    )
    .find((each) => endpointsOf(each).length > 0);
  const fallback = valueAt(mirror, "skipFallback") === true ? [] : [`https://${registry}`];

  const url = [...(proxy ? [proxy] : []), ...endpointsOf(mirror), ...fallback]
    .map((each) => URL.parse(String(each)))
    .find((each) => !each?.hostname || !isLoopback(hostOf(each)));
  return url?.hostname ? url : undefined;
}

const endpointsOf = (mirror: unknown): unknown[] =>
  [valueAt(mirror, "endpoints") ?? []].flat().map((each) => valueAt(each, "url") ?? each);
