/** `phoebe kubeconfig` and `phoebe talosconfig`: issue credentials from the cluster's secrets. */
import { homedir } from "node:os";
import { delimiter, join } from "node:path";
import { type Credentials, kubeconfigFor, talosconfigFor } from "../../lib/clients/credentials.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import { resolveSettings } from "../../lib/config/resolve-settings.ts";
import { openSecrets } from "../../lib/config/secrets/bundle.ts";
import {
  expiryOf,
  issueKubernetesClient,
  issueTalosClient,
} from "../../lib/config/secrets/certificates.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import type { StackOptions } from "../command.ts";
import { print } from "../print.ts";
import { locateStack, selectedStack } from "../select-stack.ts";
import { type ClientConfigKind, type WriteOptions, writeClientConfig } from "./file.ts";

interface CredentialOptions extends StackOptions, WriteOptions {
  readonly out?: string;
}

/** A year, like the certificates of `talosctl kubeconfig` and `talosctl config new`. */
const defaultTtlMs = 365 * 86_400_000;

/** Writes a kubeconfig for the cluster's endpoint, with a new certificate for one role. */
export async function kubeconfig(
  options: CredentialOptions & { readonly role?: string },
): Promise<void> {
  const { role = "admin", ttl = defaultTtlMs } = options;
  const { clusterName, endpoint, bundle } = await openCluster(options.stack);
  const group = role === "admin" ? undefined : `phoebe:${role}`;
  const credentials = issueKubernetesClient(bundle, group ?? role, ttl, group);
  // kubectl merges the listed files, and the first one takes precedence.
  const usual =
    process.env.KUBECONFIG?.split(delimiter).find(Boolean) ?? join(homedir(), ".kube/config");
  const text = kubeconfigFor(clusterName, endpoint, credentials, role);
  save(
    { kind: "kubeconfig", usual, context: `${role}@${clusterName}`, text, credentials },
    options,
  );
}

/** Writes a talosconfig for all nodes, with a new certificate for one role. */
export async function talosconfig(
  options: CredentialOptions & { readonly role: string },
): Promise<void> {
  const { role, ttl = defaultTtlMs } = options;
  const { clusterName, nodes, bundle } = await openCluster(options.stack);
  const credentials = issueTalosClient(bundle, role, ttl);
  const usual = process.env.TALOSCONFIG || join(homedir(), ".talos/config");
  // Another role must not replace the administrator's context.
  const context = role === "os:admin" ? clusterName : `${role.replace("os:", "")}@${clusterName}`;
  const endpoints = nodes.filter((node) => node.role === "controlplane");
  const addressesOf = (subset: typeof nodes) => subset.map(({ address }) => address);
  const text = talosconfigFor(context, addressesOf(endpoints), addressesOf(nodes), credentials);
  save({ kind: "talosconfig", usual, context, text, credentials }, options);
}

/** Reads only the stack file and the bundle, so that a broken patch or app locks nobody out. */
async function openCluster(name: string | undefined) {
  const { settings } = await resolveSettings(locateStack(name ?? (await selectedStack())));
  const cluster = parseCluster(settings);
  const { bundle } = await openSecrets(projectRoot, cluster.secrets, [], cluster.secretValuesFile);
  return { ...cluster, bundle };
}

interface ClientConfig {
  readonly kind: ClientConfigKind;
  /** The file that the tool reads when it is given no flag. */
  readonly usual: string;
  readonly context: string;
  readonly text: string;
  readonly credentials: Credentials;
}

function save(config: ClientConfig, options: CredentialOptions): void {
  const { kind, usual, context, text, credentials } = config;
  const file = options.out ?? (options.merge ? usual : join(projectRoot, kind));
  const kept = writeClientConfig(kind, file, text, options);
  print(`Wrote the context ${context} to ${file}${options.merge ? ", and selected it" : ""}.`);
  if (kept)
    print("Kept the existing certificate, which is valid for longer. To replace it, add --force.");

  const expiry = expiryOf({ ...credentials, ...kept });
  const time = `${expiry.toISOString().slice(0, 16).replace("T", " ")} UTC`;
  print(`The certificate expires at ${time}.`);
}
