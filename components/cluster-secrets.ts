import * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../lib/clients/credentials.ts";
import type { Bundle } from "../lib/config/secrets/bundle.ts";
import { talosCredentials, userCredentials } from "../lib/config/secrets/certificates.ts";
import { Component } from "./component.ts";

/** The arguments of {@link ClusterSecrets}. */
export interface ClusterSecretsArgs {
  /** The cluster's secrets bundle. Its Talos CA signs the client certificates. */
  readonly bundle: Bundle;
}

/** Talos API client credentials. */
export class ClusterSecrets extends Component {
  /** For the stack's resources and steps. They change only with the CA. */
  readonly forStack: pulumi.Output<Credentials>;
  /** For users. They are renewed twice a year. */
  readonly forUsers: pulumi.Output<Credentials>;

  constructor(
    name: string,
    { bundle }: ClusterSecretsArgs,
    opts?: pulumi.ComponentResourceOptions,
  ) {
    super("ClusterSecrets", name, opts);
    this.forStack = pulumi.secret(talosCredentials(bundle));
    this.forUsers = pulumi.secret(userCredentials(bundle));
    this.registerOutputs({ clusterId: bundle.cluster.id });
  }
}
