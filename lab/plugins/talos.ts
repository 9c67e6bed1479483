/** The lab's plugin for the Pulumi package `talos`: schematics and kubeconfigs. */
import { X509Certificate } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { parse } from "yaml";
import { httpFetch } from "../../clients/http.ts";
import { Talosctl } from "../../clients/talosctl.ts";
import { secret, serve, signal, type Values } from "./plugin.ts";
import { reencodeSchematic } from "./talos-schematic.ts";

const [schematic, kubeconfig] = [
  "talos:imageFactory/schematic:Schematic",
  "talos:cluster/kubeconfig:Kubeconfig",
];
let imageFactory = "";

serve({
  version: "0.8.1",
  async configure(settings) {
    imageFactory = settings["talos:config:imageFactoryUrl"] ?? "";
  },
  outdated: (type, outputs) =>
    type === kubeconfig && expiresSoon(outputs) ? "kubernetesClientConfiguration" : undefined,
  async apply({ type, inputs, before, preview }) {
    if (type === kubeconfig && before && !expiresSoon(before))
      return { outputs: { ...before, ...inputs } };
    if (preview) return {};
    if (type === kubeconfig) return fetchKubeconfig(inputs);
    if (type !== schematic) throw new Error(`the lab's plugin has no ${type}`);
    const response = await httpFetch(`${imageFactory}/schematics`, {
      method: "POST",
      body: reencodeSchematic(inputs.schematic),
      signal,
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${imageFactory}: ${response.status} ${text}`);
    return { id: JSON.parse(text).id };
  },
});

/** Retries for ten minutes, like the official plugin. */
async function fetchKubeconfig({
  node,
  clientConfiguration,
  ...others
}: Values): Promise<{ id: string; outputs: Values }> {
  const { caCertificate: ca, clientCertificate: crt, clientKey: key } = clientConfiguration;
  const talos = new Talosctl({ ca, crt, key });
  for (const start = Date.now(); ; await delay(500, undefined, { signal })) {
    try {
      const text = await talos.call(node, ["kubeconfig", "--merge=false", "-"]);
      const { clusters, users } = parse(text) as { clusters: Values[]; users: Values[] };
      const [cluster, user] = [clusters[0]?.cluster, users[0]?.user];
      const client = {
        host: cluster.server,
        caCertificate: cluster["certificate-authority-data"],
        clientCertificate: user["client-certificate-data"],
        clientKey: secret(user["client-key-data"]),
      };
      const outputs = {
        node,
        clientConfiguration,
        ...others,
        kubeconfigRaw: secret(text),
        kubernetesClientConfiguration: client,
      };
      return { id: clusters[0]?.name, outputs };
    } catch (error) {
      if (Date.now() - start > 600_000) throw error;
    }
  }
}

/** Whether the client certificate expires within 30 days. */
function expiresSoon({ kubernetesClientConfiguration: client }: Values): boolean {
  const certificate =
    client && new X509Certificate(Buffer.from(client.clientCertificate, "base64"));
  return !certificate || certificate.validToDate.getTime() - Date.now() < 720 * 3_600_000;
}
