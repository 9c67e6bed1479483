import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { kubeconfigFor } from "../clients/credentials.ts";
import { apiServer } from "../operations/kubernetes.ts";
import type { ClusterSecrets } from "./cluster-secrets.ts";
import { Component } from "./component.ts";

export interface KubeconfigArgs {
  clusterName: string;
  endpoint: string;
  secrets: ClusterSecrets;
  /** The control plane node that makes the client's certificate. */
  node: string;
  /** The control plane node whose API server the stack itself speaks to. */
  apiServer: string;
}

/** Kubeconfigs with an administrator's certificate, which the provider renews in time. */
export class Kubeconfig extends Component {
  /** For people: it names the cluster's endpoint. */
  readonly people: pulumi.Output<string>;
  /** For the stack: it names a node, since the endpoint may need what is yet to be installed. */
  readonly stack: pulumi.Output<string>;

  constructor(name: string, args: KubeconfigArgs, options?: pulumi.ComponentResourceOptions) {
    super("Kubeconfig", name, options);
    const { kubernetesClientConfiguration: client } = new talos.cluster.Kubeconfig(
      name,
      {
        node: args.node,
        endpoint: args.node,
        clientConfiguration: args.secrets.stack.apply(({ ca, crt, key }) => ({
          caCertificate: ca,
          clientCertificate: crt,
          clientKey: key,
        })),
      },
      // The provider keeps a certificate until it is about to expire, also when another authority signs.
      { ...this.child, replaceOnChanges: ["clientConfiguration"] },
    );
    const at = (server: string) =>
      pulumi.secret(
        client.apply(({ caCertificate: ca, clientCertificate: crt, clientKey: key }) =>
          kubeconfigFor(args.clusterName, server, { ca, crt, key }),
        ),
      );
    this.people = at(args.endpoint);
    this.stack = at(apiServer(args.apiServer));
    this.registerOutputs();
  }
}
