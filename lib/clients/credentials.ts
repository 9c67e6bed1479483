import { parse } from "yaml";

/** The port of the Kubernetes API server on each control plane node. */
export const apiServerPort = 6443;

/** A CA's certificate, a client's certificate and its key, each PEM in base64. */
export interface Credentials {
  readonly ca: string;
  readonly crt: string;
  readonly key: string;
}

/** A kubeconfig for one cluster at one address. */
export function kubeconfigFor(
  clusterName: string,
  server: string,
  { ca, crt, key, token }: Credentials & { readonly token?: string },
  user = "admin",
): string {
  const name = `${user}@${clusterName}`;
  return JSON.stringify(
    {
      apiVersion: "v1",
      kind: "Config",
      clusters: [{ name: clusterName, cluster: { server, "certificate-authority-data": ca } }],
      users: [
        {
          name,
          user: { "client-certificate-data": crt, "client-key-data": key, ...(token && { token }) },
        },
      ],
      contexts: [{ name, context: { cluster: clusterName, user: name } }],
      "current-context": name,
    },
    undefined,
    2,
  );
}

/** The server and the credentials in a kubeconfig for one cluster. */
export function readKubeconfig(text: string): Credentials & { readonly server: string } {
  const { clusters, users } = parse(text);
  const [{ cluster }, { user }] = [clusters[0], users[0]];
  return {
    server: cluster.server,
    ca: cluster["certificate-authority-data"],
    crt: user["client-certificate-data"],
    key: user["client-key-data"],
  };
}

/** A talosconfig for one cluster. */
export function talosconfigFor(
  clusterName: string,
  endpoints: readonly string[],
  nodes: readonly string[],
  credentials: Credentials,
): string {
  return JSON.stringify(
    { context: clusterName, contexts: { [clusterName]: { endpoints, nodes, ...credentials } } },
    undefined,
    2,
  );
}
