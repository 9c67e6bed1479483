/**
 * The lab's offline replacement for Pulumi's Kubernetes plugin. It copies the official plugin's
 * behaviour, quirks included, with these exceptions: changing an immutable field fails instead of
 * replacing the object, a create always takes over an existing object, a deletion fails, and this
 * plugin exits when Pulumi's engine does.
 *
 * @see https://github.com/pulumi/pulumi-kubernetes/tree/master/provider/pkg/provider
 */
import { type Cluster, connect, findProviderReplacements } from "./kubernetes/connect.ts";
import {
  applyObject,
  diffNamespaceOffline,
  previewObject,
  readObject,
} from "./kubernetes/objects.ts";
import { applyRelease, checkRelease, diffRelease, readRelease } from "./kubernetes/releases.ts";
import { encodeStringData, listDifferences, markSecrets } from "./kubernetes/state.ts";
import { hasUnknown, serve } from "./plugin.ts";

const releaseType = "kubernetes:helm.sh/v3:Release";

/** The connection, or why it failed. It is attempted only once, when the provider is configured. */
let cluster: Cluster | Error;

serve({
  version: "4.34.2",
  async configure(settings) {
    cluster = await connect(settings).catch(
      ({ message }) => new Error(`configured Kubernetes cluster is unreachable: ${message}`),
    );
  },
  findProviderReplacements,
  check(type, inputs) {
    if (type === releaseType) return checkRelease(inputs);
    return hasUnknown(inputs) ? inputs : encodeStringData(inputs);
  },
  markSecrets,
  listDifferences: (type, before, after) =>
    type === releaseType ? undefined : listDifferences(before, after),
  findUpdateCause: (type, ...args) => (type === releaseType ? diffRelease(...args) : undefined),
  // Without a cluster, the official plugin assumes that every custom resource is namespaced, and
  // replaces it if its namespace differs.
  findReplacementCause: (type, ...args) =>
    type !== releaseType && cluster instanceof Error ? diffNamespaceOffline(...args) : undefined,
  async apply(change) {
    const isRelease = change.type === releaseType;
    if (change.preview) {
      if (cluster instanceof Error || isRelease || hasUnknown(change.inputs)) return {};
      return { outputs: await previewObject(cluster.api, change) };
    }
    if (cluster instanceof Error) throw cluster;
    return isRelease ? applyRelease(cluster, change) : applyObject(cluster.api, change);
  },
  async read(type, id, old) {
    if (cluster instanceof Error) throw cluster;
    const [name = "", namespace = ""] = id.split("/").reverse();
    return type === releaseType
      ? readRelease(cluster, { namespace, name }, old)
      : readObject(cluster.api, type, { namespace, name }, old);
  },
  remove(urn) {
    throw new Error(`${urn} would be deleted from the cluster: set retainOnDelete`);
  },
});
