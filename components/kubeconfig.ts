import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { type Credentials, kubeconfigFor } from "../clients/credentials.ts";
import { apiServerUrl } from "../clients/kubernetes.ts";
import { Component } from "./component.ts";

/** The arguments of {@link Kubeconfig}. */
export interface KubeconfigArgs {
  /** The name of the cluster in the kubeconfig. */
  readonly clusterName: string;
  /** The URL of the cluster's Kubernetes endpoint. */
  readonly endpoint: string;
  /** Talos API client credentials. */
  readonly credentials: pulumi.Input<Credentials>;
  /** The address of the control plane node that issues the client certificate. */
  readonly node: pulumi.Input<string>;
  /** The address of the control plane node whose API server the stack uses. */
  readonly apiServer: string;
  /**
   * Issues Kubernetes credentials for a preview in which the node has not issued any yet. Without
   * them, the Kubernetes provider cannot read the releases that it is about to import.
   */
  readonly previewCredentials?: () => Credentials;
}

/** Kubeconfigs with an administrator's certificate, which the provider renews before it expires. */
export class Kubeconfig extends Component {
  /** The kubeconfig for users, which points to the cluster's endpoint. */
  readonly forUsers: pulumi.Output<string>;
  /**
   * The kubeconfig for the stack's own resources. It points to a control plane node, because the
   * cluster's endpoint may not work until the CNI is installed.
   */
  readonly forStack: pulumi.Output<string>;

  constructor(name: string, args: KubeconfigArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Kubeconfig", name, opts);
    const credentials = pulumi.secret(this.#issueCredentials(name, args));
    const forServer = (server: string) =>
      credentials.apply((issued) => kubeconfigFor(args.clusterName, server, issued));
    this.forUsers = forServer(args.endpoint);
    this.forStack = forServer(apiServerUrl(args.apiServer));
    this.registerOutputs();
  }

  #issueCredentials(name: string, { node, credentials, previewCredentials }: KubeconfigArgs) {
    const clientConfiguration = pulumi.output(credentials).apply(({ ca, crt, key }) => ({
      caCertificate: ca,
      clientCertificate: crt,
      clientKey: key,
    }));
    let isNew = false;
    const markNew = () => {
      isNew = true;
    };
    const beforeCreate = previewCredentials
      ? [new pulumi.ResourceHook(`${name}-create`, markNew, { onDryRun: true })]
      : [];

    const { urn, kubernetesClientConfiguration } = new talos.cluster.Kubeconfig(
      name,
      { node, endpoint: node, clientConfiguration },
      // The provider keeps a certificate until it is about to expire, even after a CA rotation.
      { ...this.childOptions, replaceOnChanges: ["clientConfiguration"], hooks: { beforeCreate } },
    );
    const fromNode = kubernetesClientConfiguration.apply((issued) => ({
      ca: issued.caCertificate,
      crt: issued.clientCertificate,
      key: issued.clientKey,
    }));
    if (!previewCredentials) return fromNode;
    return urn.apply(() => (isNew ? pulumi.output(previewCredentials()) : fromNode));
  }
}
