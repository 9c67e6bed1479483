import * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../clients/credentials.ts";
import { peoplesCredentials, talosCredentials } from "../config/certificates.ts";
import type { Bundle } from "../config/secrets.ts";
import { Component } from "./component.ts";

/** The client certificates of the Talos API, for this stack and for people. */
export class ClusterSecrets extends Component {
  /** For the stack's own resources and scripts. It never changes. */
  readonly stack: pulumi.Output<Credentials>;
  /** For people: it is renewed twice a year. */
  readonly people: pulumi.Output<Credentials>;

  constructor(name: string, bundle: Bundle, options?: pulumi.ComponentResourceOptions) {
    super("ClusterSecrets", name, options);
    this.stack = pulumi.secret(talosCredentials(bundle));
    this.people = pulumi.secret(peoplesCredentials(bundle));
    this.registerOutputs({ clusterId: bundle.cluster.id });
  }
}
