/**
 * Checks that the CNI fits the machine configs. It reads the rendered objects, so a chart's
 * defaults count, and a manifest is judged like a release.
 */

import { fieldAt, listAt, stringAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { imagesOf, podSpecOf } from "../../config/apps/workloads.ts";
import type { Stack } from "../../config/load.ts";
import { deploysCni, deploysKubeProxy } from "../../machine-config/addons.ts";
import { staticAddressesIn } from "../../machine-config/network.ts";
import { type Documents, readSetting } from "../../machine-config/read.ts";
import { subnetContains } from "../../util/address.ts";
import { docLink } from "../../util/paths.ts";
import { type Finding, unlessUnread, warning } from "./finding.ts";
import { objectsOf, type Source } from "./sources.ts";

const guide = docLink("guides/add-an-app.md#the-cni");

/** Returns the settings of Cilium's agent and operator, if an object holds them. */
const ciliumConfigIn = ({ kind, metadata, data = {} }: KubernetesObject) =>
  kind === "ConfigMap" && metadata.name === "cilium-config"
    ? (data as Record<string, unknown> | null)
    : undefined;

/** Lists the ranges from which a CNI hands out addresses, if it does not take Talos's pod subnets. */
function poolsIn(object: KubernetesObject): string[] {
  if (object.kind === "Installation" && object.apiVersion.startsWith("operator.tigera.io/"))
    return listAt(object, "spec.calicoNetwork.ipPools").flatMap((it) => stringAt(it, "cidr") ?? []);
  const config = ciliumConfigIn(object) ?? {};
  const keysByMode: Record<string, string[]> = {
    "cluster-pool": ["cluster-pool-ipv4-cidr", "cluster-pool-ipv6-cidr"],
    "multi-pool": ["auto-create-cilium-pod-ip-pools"],
  };
  return (keysByMode[String(config.ipam)] ?? []).flatMap(
    (key) => String(config[key]).match(/(?<=^|[\s,"]|cidrs:)[\da-f.:]+\/\d+/gi) ?? [],
  );
}

/** Reports each node that has an address in one of the CNI's pools. */
export function checkPools({ nodes, configs }: Stack, sources: readonly Source[]): Finding[] {
  const pools = sources.flatMap((source) =>
    objectsOf(source).flatMap((object) => poolsIn(object).map((cidr) => ({ source, cidr }))),
  );
  return nodes.flatMap(({ hostname, address: declared }): Finding[] => {
    for (const address of [declared, ...staticAddressesIn(configs.get(hostname) ?? "")]) {
      const pool = pools.find(({ cidr }) => subnetContains(cidr, address));
      if (!pool) continue;
      const detail =
        `its pool for pods, ${pool.cidr}, contains ${hostname}'s address ${address}. A new ` +
        `cluster needs an unused range: ${guide}`;
      const path = pool.source.name;
      return [{ severity: "error", check: "address-overlap", subject: hostname, path, detail }];
    }
    return [];
  });
}

/** Checks that either kube-proxy or the CNI implements Services, but not both. */
export function checkKubeProxy(config: Documents, sources: readonly Source[]): Finding[] {
  const images = sources
    .flatMap(objectsOf)
    .filter(({ kind }) => kind === "DaemonSet")
    .flatMap(imagesOf);
  const hasProxy = deploysKubeProxy(config) || /kube-(proxy|router)/.test(images.join());
  const [cilium] = sources.flatMap((source) => {
    const settings = objectsOf(source).map(ciliumConfigIn).find(Boolean);
    return settings ? { source, settings } : [];
  });
  if (!cilium) {
    const hasFlannel =
      (deploysCni(config) && readSetting(config, "cniName") !== "custom") ||
      images.some((image) => image.includes("flannel"));
    const detail =
      `Flannel relies on kube-proxy, which nothing deploys${unlessUnread(sources)}. ` +
      "Enable it in a patch";
    return hasFlannel && !hasProxy ? [warning("CNI", detail)] : [];
  }

  const { source, settings } = cilium;
  const error = (detail: string): Finding[] => [
    {
      severity: "error",
      check: "duplicate-add-on",
      subject: "kube-proxy",
      path: source.name,
      detail,
    },
  ];
  const replacesProxy = /^(true|strict)$/.test(String(settings["kube-proxy-replacement"]));
  if (replacesProxy && deploysKubeProxy(config))
    return error("Cilium replaces kube-proxy, which Talos deploys. Remove one of them");
  const findsApi = settings["k8s-api-server-urls"] || objectsOf(source).some(hasApiAddress);
  if (hasProxy || (replacesProxy && findsApi)) return [];
  const [purpose, values] = replacesProxy
    ? ["to reach the Kubernetes API", "k8sServiceHost and k8sServicePort"]
    : ["for Services", "kubeProxyReplacement, k8sServiceHost and k8sServicePort"];
  const detail =
    `Cilium relies on kube-proxy ${purpose}, but Talos does not deploy it. Set ${values}, or ` +
    `enable kube-proxy in a patch: ${guide}`;
  // What could not be read may deploy kube-proxy.
  return sources.every(({ state }) => state === "known")
    ? error(detail)
    : [warning(source.name, detail)];
}

/** Whether an object is Cilium's agent, and reaches the API without the Service `kubernetes`. */
const hasApiAddress = (object: KubernetesObject) =>
  object.kind === "DaemonSet" &&
  /cilium/.test([object.metadata.name, ...imagesOf(object)].join()) &&
  listAt(podSpecOf(object), "containers").some(
    (container) =>
      fieldAt(container, "envFrom") ||
      listAt(container, "env").some((each) => fieldAt(each, "name") === "KUBERNETES_SERVICE_HOST"),
  );
