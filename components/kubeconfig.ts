import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { type Credentials, kubeconfigFor } from "../lib/clients/credentials.ts";
import { apiServerUrl } from "../lib/clients/kubernetes/client.ts";
import { Component } from "./component.ts";
import { omitUnsetProperties } from "./unset-properties.ts";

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
  /** Resolves once the engine has registered the certificate, even if that is still unknown. */
  readonly registered: Promise<unknown>;

  constructor(name: string, args: KubeconfigArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Kubeconfig", name, opts);
    const { urn, issued } = this.#issueCredentials(name, args);
    this.registered = new Promise((resolve) => urn.apply(resolve));
    const forServer = (server: string) =>
      pulumi
        .secret(issued)
        .apply((credentials) => kubeconfigFor(args.clusterName, server, credentials));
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
      {
        ...this.childOptions,
        // The provider keeps a certificate until it is about to expire, even after a CA rotation.
        replaceOnChanges: ["clientConfiguration"],
        hooks: { beforeCreate },
        transformations: [omitUnsetProperties("kubernetesClientConfiguration")],
      },
    );
    const fromNode = kubernetesClientConfiguration.apply((issued) => ({
      ca: issued.caCertificate,
      crt: issued.clientCertificate,
      key: issued.clientKey,
    }));
    if (!previewCredentials) return { urn, issued: fromNode };
    const issued = urn.apply(() => (isNew ? pulumi.output(previewCredentials()) : fromNode));
    return { urn, issued };
  }
}
