/**
 * Lists the settings in a machine config that keep a Kubernetes component from starting if its
 * version does not know them. The API server ignores the configuration of an unknown admission
 * plugin, so Talos's `admissionControl` is not among them.
 */

import { deploysKubeProxy } from "./addons.ts";
import type { Component } from "./kubernetes-versions.ts";
import { pathOf, pathsOf } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { readSetting, valueAtPath } from "./read.ts";

/** A flag, or a name in a flag's value or in a component's configuration. */
export interface VersionedSetting {
  readonly component: Component;
  /** The dotted path in the machine config. */
  readonly path: string;
  /**
   * One of these forms: `kubelet --containerd`, `SidecarContainers=true`,
   * `the API version scheduling.k8s.io/v1alpha2` or `the admission plugin JobValidation`.
   */
  readonly name: string;
  /** For a feature gate, the older version that its component emulates, if any. */
  readonly emulated?: string;
}

const flagSettings = [
  ["kube-apiserver", "apiServerFlags"],
  ["kube-controller-manager", "controllerManagerFlags"],
  ["kube-scheduler", "schedulerFlags"],
  ["kube-proxy", "proxyFlags"],
  ["kubelet", "kubeletFlags"],
] as const;

const gateMaps = [
  ["kube-proxy", [`${pathOf("proxyConfiguration", "document")}.featureGates`]],
  ["kubelet", pathsOf("kubeletFeatureGates")],
] as const;

/** Lists the versioned settings of the components that a machine config starts. */
export function listVersionedSettings(config: string): VersionedSetting[] {
  const documents = documentsIn(config);
  const entriesAt = (path: string) => Object.entries(valueAtPath(documents, path) ?? {});

  const inFlags = flagSettings.flatMap(([component, setting]) =>
    pathsOf(setting).flatMap((path) => settingsInFlags(component, path, entriesAt(path))),
  );
  const inMaps = gateMaps.flatMap(([component, paths]) =>
    paths.flatMap((path) =>
      entriesAt(path).map(([gate, value]) => ({ component, path, name: gateName(gate, value) })),
    ),
  );

  // Talos starts the kube-proxy of a `KubeProxyConfig` with a file, and it then ignores this flag.
  const ignoredFlag = `${pathOf("proxyFlags", "document")}.feature-gates`;
  const isStarted = (component: Component) =>
    component === "kubelet" ||
    (readSetting(documents, "role") !== "worker" &&
      (component !== "kube-proxy" || deploysKubeProxy(documents)));
  return [...inFlags, ...inMaps].filter(
    ({ component, path }) => isStarted(component) && path !== ignoredFlag,
  );
}

function settingsInFlags(
  component: Component,
  path: string,
  flags: readonly [string, unknown][],
): VersionedSetting[] {
  const [, emulation] = flags.find(([flag]) => flag === "emulated-version") ?? [];
  const [emulated] = /\d+\.\d+/.exec(String(emulation)) ?? [];
  return flags.flatMap(([flag, value]) => {
    const place = { component, path: `${path}.${flag}` };
    // A flag that is repeated is a list, whose items `String` also separates with commas.
    const items = String(value).split(",");
    const named = items.flatMap((item) => {
      const [key = "", setting] = item.split("=").map((part) => part.trim());
      if (flag === "feature-gates")
        return { ...place, name: gateName(key.replace(/^(kube)?\s*:\s*/, ""), setting), emulated };
      // The API server also rejects an unknown version that is switched off, or has a resource.
      if (flag === "runtime-config")
        return { ...place, name: `the API version ${key.split("/", 2).join("/")}` };
      if (/^(en|dis)able-admission-plugins$/.test(flag))
        return { ...place, name: `the admission plugin ${key}` };
      return [];
    });
    return [{ ...place, name: `${component} --${flag}` }, ...named];
  });
}

/** Kubernetes reads a gate's value with Go's `strconv.ParseBool`. */
const gateName = (gate: string, value: unknown) => `${gate}=${/^(1|t|true)$/i.test(String(value))}`;
