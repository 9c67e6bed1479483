import * as pulumi from "@pulumi/pulumi";
import { type Credentials, talosconfigFor } from "../lib/clients/credentials.ts";
import type { Bundle } from "../lib/config/secrets/bundle.ts";
import {
  kubernetesCredentials,
  talosCredentials,
  userCredentials,
  validityOf,
} from "../lib/config/secrets/certificates.ts";
import { isControlPlane, type NodeRef } from "../lib/rollout/model/declared.ts";

/** The arguments of {@link ClusterSecrets}. */
export interface ClusterSecretsArgs {
  /** The name of the talosconfig's context. */
  readonly clusterName: string;
  /** The nodes that the talosconfig lists. */
  readonly nodes: readonly NodeRef[];
  /** The cluster's secrets bundle. Its CAs sign the client certificates. */
  readonly bundle: Bundle;
}

/** The client credentials that are derived from the secrets bundle. All outputs are secret. */
export class ClusterSecrets extends pulumi.ComponentResource {
  /**
   * The Talos API credentials for the stack's resources and steps. They change only with the CA.
   */
  readonly talosCredentials: pulumi.Output<Credentials>;
  /**
   * Kubernetes credentials for a preview that has to read the cluster before a node has issued a
   * certificate.
   */
  readonly kubernetesCredentials: pulumi.Output<Credentials>;
  /** The talosconfig for users. Its certificate is renewed twice a year. */
  readonly talosconfig: pulumi.Output<string>;

  constructor(name: string, args: ClusterSecretsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:ClusterSecrets", name, {}, opts);
    const { clusterName, nodes, bundle } = args;

    this.talosCredentials = pulumi.secret(talosCredentials(bundle));
    this.kubernetesCredentials = pulumi.secret(kubernetesCredentials(bundle));
    const endpoints = nodes.filter(isControlPlane).map(({ address }) => address);
    const addresses = nodes.map(({ address }) => address);
    const user = userCredentials(bundle);
    this.talosconfig = pulumi.secret(talosconfigFor(clusterName, endpoints, addresses, user));
    this.registerOutputs({
      clusterId: bundle.cluster.id,
      // Pulumi's events hide secrets, so only this date tells `phoebe up` of a renewal.
      talosconfigExpiry: new Date(validityOf(user).until).toISOString(),
    });
  }
}
