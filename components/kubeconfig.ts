import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { type Credentials, kubeconfigFor } from "../lib/clients/credentials.ts";
import { apiServerUrl } from "../lib/clients/kubernetes/client.ts";
import type { Bundle } from "../lib/config/secrets/bundle.ts";
import { findKubernetesAdminProblem } from "../lib/config/secrets/certificates.ts";
import { isControlPlane, type NodeSpec, sortByHostname } from "../lib/rollout/model/declared.ts";
import { isPlaceholder } from "../lib/util/address.ts";
import { shellWord } from "../lib/util/command-line.ts";
import { UserError } from "../lib/util/errors.ts";
import { sha256 } from "../lib/util/strings.ts";
import { throwForPulumi } from "./program/log.ts";

/** The arguments of {@link Kubeconfig}. */
export interface KubeconfigArgs {
  /** The name of the cluster in the kubeconfig. */
  readonly clusterName: string;
  /** The URL of the cluster's Kubernetes endpoint. */
  readonly endpoint: string;
  /** The declared nodes. One of the control plane nodes issues the client certificate. */
  readonly nodes: readonly NodeSpec[];
  /** The address of a node whose API server is ready. Undefined if there is none yet. */
  readonly readyApiServer: string | undefined;
  /** The cluster's secrets bundle, which has the only Kubernetes CA that is trusted. */
  readonly bundle: Bundle;
  /** Talos API client credentials. */
  readonly talosCredentials: pulumi.Input<Credentials>;
  /**
   * Kubernetes credentials for a preview in which the node has not issued any yet. Without them,
   * the Kubernetes provider cannot read the releases that it is about to import.
   */
  readonly previewCredentials: pulumi.Input<Credentials>;
}

/** Kubeconfigs with an administrator's certificate, which the provider renews before it expires. */
export class Kubeconfig extends pulumi.ComponentResource {
  /** The kubeconfig for users, which points to the cluster's endpoint. */
  readonly forUsers: pulumi.Output<string>;
  /**
   * The kubeconfig for the stack's own resources. It points to a control plane node, because the
   * cluster's endpoint may not work until the CNI is installed.
   */
  readonly forStack: pulumi.Output<string>;

  constructor(name: string, args: KubeconfigArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:Kubeconfig", name, {}, opts);
    const node = selectIssuer(args.nodes).address;
    const clientConfiguration = pulumi.output(args.talosCredentials).apply(({ ca, crt, key }) => ({
      caCertificate: ca,
      clientCertificate: crt,
      clientKey: key,
    }));

    // Only a hook can tell that a resource is new. The engine calls the hook before returning the
    // URN.
    let isNew = false;
    const markNew = () => {
      isNew = true;
    };
    const isLivePreview = pulumi.runtime.isDryRun() && args.readyApiServer !== undefined;
    const beforeCreate = isLivePreview
      ? [new pulumi.ResourceHook(`${name}-create`, markNew, { onDryRun: true })]
      : [];

    const certificate = new talos.cluster.Kubeconfig(
      name,
      { node, endpoint: node, clientConfiguration },
      {
        parent: this,
        // The provider keeps a certificate until it is about to expire, even after a rotation of
        // the Talos CA or the Kubernetes CA.
        replaceOnChanges: ["clientConfiguration"],
        replacementTrigger: sha256(args.bundle.certs.k8s.crt),
        hooks: { beforeCreate },
      },
    );
    const issued = pulumi
      .all([certificate.kubernetesClientConfiguration, certificate.urn])
      .apply(([answer, urn]) => verifyAnswer(answer, args.bundle, { node, urn }));
    const credentials = pulumi.secret(
      certificate.urn.apply(() => pulumi.output(isNew ? args.previewCredentials : issued)),
    );

    const forServer = (server: string) =>
      credentials.apply((resolved) => kubeconfigFor(args.clusterName, server, resolved));
    this.forUsers = forServer(args.endpoint);
    const server = args.readyApiServer ?? node;
    // The Kubernetes provider connects in a preview too, unless its kubeconfig is unknown.
    this.forStack = isPlaceholder(server)
      ? credentials.apply(() => pulumi.unknown as unknown as string)
      : forServer(apiServerUrl(server));
    this.registerOutputs();
  }
}

/**
 * Returns the certificate and key that the provider got from a node, with the bundle's CA. Nothing
 * else in the answer is used. The provider first connects without verifying TLS, and keeps that
 * connection if the machine answers, so anyone at the node's address can have written the answer.
 *
 * @throws {pulumi.RunError} If the answer does not match the bundle.
 * @see https://github.com/siderolabs/terraform-provider-talos/blob/v0.11.0/pkg/talos/util.go
 */
function verifyAnswer(
  answer: pulumi.Unwrap<talos.cluster.Kubeconfig["kubernetesClientConfiguration"]>,
  bundle: Bundle,
  { node, urn }: { readonly node: string; readonly urn: string },
): Credentials {
  const { caCertificate: ca, clientCertificate: crt, clientKey: key } = answer;
  const problem = findKubernetesAdminProblem(bundle, { ca, crt, key });
  if (!problem) return { ca: bundle.certs.k8s.crt, crt, key };
  const error = new UserError(
    `The kubeconfig from ${node} was not used, because ${problem}. Another machine may have ` +
      "answered at that address. No app was changed.\n" +
      "Check which machine has the address. Pulumi has stored the answer, so then request a " +
      `new kubeconfig:\n  pulumi up --stack ${shellWord(pulumi.getStack())} --replace ${shellWord(urn)}`,
  );
  throwForPulumi(error);
}

/**
 * Selects the control plane node that issues the certificate. Sorts by hostname, as the etcd
 * bootstrap does, so that every run picks the same node.
 */
export function selectIssuer(nodes: readonly NodeSpec[]): NodeSpec {
  const controlPlane = sortByHostname(nodes.filter(isControlPlane));
  return (controlPlane.find(({ paused }) => !paused) ?? controlPlane[0]) as NodeSpec;
}
