/** A user's program that creates machines in several ways. */
import * as pulumi from "@pulumi/pulumi";

export class Machine extends pulumi.CustomResource {
  constructor(name: string, opts?: pulumi.CustomResourceOptions) {
    super("test:index:Machine", name, {}, opts);
  }
}

new Machine("plain").id.apply(() => new Machine("lazy"));
new Machine("child", { parent: new pulumi.ComponentResource("test:index:Rack", "rack") });
new Machine("opted-out-child", { parent: new Machine("opted-out", { protect: false }) });
