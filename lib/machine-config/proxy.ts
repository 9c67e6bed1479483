/**
 * Reads the proxy that Talos's own services use.
 *
 * @see internal/pkg/environment/environment.go in Talos
 */

import { isMapping } from "../util/values.ts";
import { configArgumentsOf, schematicArgumentsOf } from "./kernel-arguments.ts";
import { documentsIn } from "./parse.ts";
import { readAll } from "./read.ts";

/** The values of `https_proxy` and `no_proxy`. The first may hold a password. */
export interface ProxySettings {
  readonly proxy: string;
  readonly noProxy: string;
}

/** Returns a node's proxy for HTTPS and gRPC, or undefined if it has none. */
export function proxySettingsIn(config: string, schematic: string): ProxySettings | undefined {
  const ofKernel = [...configArgumentsOf(config), ...schematicArgumentsOf(schematic)].flatMap(
    (argument) => {
      const [, name, value] = /^talos\.environment=([^=]+)=(.*)/.exec(argument) ?? [];
      return name ? [[name, value] as const] : [];
    },
  );
  const ofConfig = readAll(documentsIn(config), "environmentVariables")
    .filter(isMapping)
    .flatMap((variables) => Object.entries(variables));
  const variables = new Map<string, unknown>([...ofKernel, ...ofConfig]);
  const read = (name: string) =>
    String(variables.get(name.toUpperCase()) || variables.get(name) || "");
  const proxy = read("https_proxy");
  return proxy ? { proxy, noProxy: read("no_proxy") } : undefined;
}
