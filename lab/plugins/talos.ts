/** The lab's offline replacement for Pulumi's `talos` provider: schematics and kubeconfigs only. */

import { X509Certificate } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { parse } from "yaml";
import { argv } from "../../lib/clients/arguments.ts";
import { httpFetch } from "../../lib/clients/net/http.ts";
import { secret, serve, signal, type Values } from "./plugin.ts";
import { reencodeSchematic } from "./talos-schematic.ts";

const schematicType = "talos:imageFactory/schematic:Schematic";
const kubeconfigType = "talos:cluster/kubeconfig:Kubeconfig";
const retryTimeoutMs = 600_000;
const renewalWindowMs = 30 * 24 * 3_600_000;

let imageFactoryUrl = "";

serve({
  version: "0.8.1",
  async configure(settings) {
    imageFactoryUrl = settings["talos:config:imageFactoryUrl"] ?? "";
  },
  findUpdateCause: (type, outputs) =>
    type === kubeconfigType && expiresSoon(outputs) ? "kubernetesClientConfiguration" : undefined,
  async apply({ type, inputs, oldOutputs, preview }) {
    if (type === kubeconfigType && oldOutputs && !expiresSoon(oldOutputs))
      return { outputs: { ...oldOutputs, ...inputs } };
    if (preview) return {};
    if (type === kubeconfigType) return fetchKubeconfig(inputs);
    if (type === schematicType) return { id: await postSchematic(inputs.schematic) };
    throw new Error(`the lab's plugin has no ${type}`);
  },
});

/** Submits a schematic to Image Factory, and returns its ID. */
async function postSchematic(schematic: string): Promise<string> {
  const body = reencodeSchematic(schematic);
  const response = await httpFetch(`${imageFactoryUrl}/schematics`, {
    method: "POST",
    body,
    signal,
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${imageFactoryUrl}: ${response.status} ${text}`);
  return JSON.parse(text).id;
}

/** Gets a kubeconfig from a node. Retries for ten minutes, like the official plugin. */
async function fetchKubeconfig(inputs: Values): Promise<{ id: string; outputs: Values }> {
  const { caCertificate: ca, clientCertificate: crt, clientKey: key } = inputs.clientConfiguration;
  // Most runs send no request, and loading the client takes half of this plugin's start.
  const { Talos } = await import("../../lib/clients/talos/client.ts");
  const talos = new Talos({ ca, crt, key });
  const deadline = Date.now() + retryTimeoutMs;
  for (;;) {
    try {
      const text = await talos.call(inputs.node, argv`kubeconfig --merge=false -`);
      return toKubeconfigResource(inputs, text);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await delay(500, undefined, { signal });
  }
}

function toKubeconfigResource(inputs: Values, kubeconfig: string) {
  const { clusters, users } = parse(kubeconfig);
  const [{ name, cluster }] = clusters;
  const [{ user }] = users;
  const kubernetesClientConfiguration = {
    host: cluster.server,
    caCertificate: cluster["certificate-authority-data"],
    clientCertificate: user["client-certificate-data"],
    clientKey: secret(user["client-key-data"]),
  };
  const outputs = { ...inputs, kubeconfigRaw: secret(kubeconfig), kubernetesClientConfiguration };
  return { id: name, outputs };
}

/** Whether the client certificate expires within 30 days. */
function expiresSoon({ kubernetesClientConfiguration: client }: Values): boolean {
  const certificate =
    client && new X509Certificate(Buffer.from(client.clientCertificate, "base64"));
  return !certificate || certificate.validToDate.getTime() - Date.now() < renewalWindowMs;
}
