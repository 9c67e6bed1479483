/** Patches and Kubernetes objects that several tests use. */
import { stringify } from "yaml";

/** Returns a Talos config document as YAML. */
export const configDocument = (kind: string, fields: object) =>
  stringify({ apiVersion: "v1alpha1", kind, ...fields });

/** Returns a one-container workload in the default namespace, labelled `app: <name>`. */
export function workload(kind: "Deployment" | "DaemonSet", name: string, podSpec: object) {
  const labels = { app: name };
  const spec = { containers: [{ name, image: `example/${name}:v1` }], ...podSpec };
  return {
    apiVersion: "apps/v1",
    kind,
    metadata: { name, namespace: "default" },
    spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  };
}
