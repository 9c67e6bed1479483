/** Connects the lab's replacement for Pulumi's Kubernetes plugin to a cluster. */

import { isDeepStrictEqual } from "node:util";
import { parse } from "yaml";
import { readKubeconfig } from "../../../lib/clients/credentials.ts";
import { Kubernetes, type RequestOptions } from "../../../lib/clients/kubernetes/client.ts";
import { hostOf } from "../../../lib/util/address.ts";
import { hasUnknown, type Values } from "../plugin.ts";

/** A reachable cluster, with the provider's settings. */
export interface Cluster {
  readonly api: Kubernetes;
  readonly kubeconfig: string;
  readonly helm: { readonly repositoryConfigPath?: string; readonly repositoryCache?: string };
}

/** Like the official plugin, it compares and stores objects exactly as the cluster has them. */
class VerbatimKubernetes extends Kubernetes {
  override request<T>(path: string, options?: RequestOptions): Promise<T> {
    return super.request(path, { ...options, verbatim: true });
  }
}

/** The default timeout of client-go's discovery client. */
const discoveryTimeoutSeconds = 32;

/**
 * Connects as the official plugin does: it loads the OpenAPI schema once, without a retry.
 *
 * @param settings - The provider's inputs as `kubernetes:config:<name>`, with objects as JSON.
 */
export async function connect(settings: Readonly<Record<string, string>>): Promise<Cluster> {
  const setting = (name: string) => settings[`kubernetes:config:${name}`] || "{}";
  const kubeconfig = setting("kubeconfig");
  const { server, ...credentials } = readKubeconfig(kubeconfig);
  const api = new VerbatimKubernetes(hostOf(server), credentials);

  // Only tests the TLS handshake, for which client-go allows ten seconds whatever the timeout.
  await api.certificateNames();
  const { timeout = discoveryTimeoutSeconds } = JSON.parse(setting("kubeClientSettings"));
  const accept = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
  await api.request("/openapi/v2", { accept, timeout: timeout * 1000 });
  return { api, kubeconfig, helm: JSON.parse(setting("helmReleaseSettings")) };
}

/**
 * Lists the changed settings for which the official plugin takes the cluster for another one, and
 * replaces the provider (`DiffConfig`). An identifier that is added or removed does not count.
 */
export function findProviderReplacements(before: Values, after: Values): string[] {
  if (before.clusterIdentifier && after.clusterIdentifier)
    return before.clusterIdentifier === after.clusterIdentifier ? [] : ["clusterIdentifier"];
  if (hasUnknown({ kubeconfig: after.kubeconfig })) return ["kubeconfig"];
  const [old, current] = [before, after].map(activeClusterOf);
  return old && current && !isDeepStrictEqual(old, current) ? ["kubeconfig"] : [];
}

/** Returns the server and CA of the kubeconfig's current context. */
function activeClusterOf({ kubeconfig = "" }: Values): Values | undefined {
  const { clusters, contexts, "current-context": current } = parse(kubeconfig) ?? {};
  const named = (entries: Values[] | undefined, name: unknown) =>
    entries?.find((entry) => entry.name === name);
  return named(clusters, named(contexts, current)?.context.cluster)?.cluster;
}
