/** Finds the host that a node contacts to pull an image. */

import { valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { readAll, readSetting } from "./read.ts";

/**
 * Returns the URL of a node's proxy, or else of its first mirror of a registry, or else of the
 * registry itself. Undefined if the config has no valid URL there. The URL may have credentials.
 */
export function firstHopTo(registry: string, config: string): URL | undefined {
  const documents = documentsIn(config);
  const variables = readSetting(documents, "environmentVariables");
  const proxy = valueAt(variables, "https_proxy") || valueAt(variables, "HTTPS_PROXY");

  const mirrors = readAll(documents, "mirrorsByRegistry");
  const endpointsOf = (name: string) =>
    mirrors.flatMap(
      (each) =>
        valueAt(valueAt(each, "name") === name ? each : valueAt(each, name), "endpoints") ?? [],
    );
  const [endpoint] = [...endpointsOf(registry), ...endpointsOf("*")];
  const mirror = valueAt(endpoint, "url") ?? endpoint;

  const url = URL.parse(String(proxy || mirror || `https://${registry}`));
  return url?.hostname ? url : undefined;
}
