import * as pulumi from "@pulumi/pulumi";
import { identityOf, type KubernetesObject } from "../config/apps.ts";
import { Component } from "./component.ts";

export interface KubernetesObjectsArgs {
  objects: readonly KubernetesObject[];
  /** Whether to wait until they are ready. Before the cluster has a network none ever would be. */
  wait?: boolean;
  /** They are made once and then left alone. `running` are the IDs of those that the cluster has already. */
  once?: { running: ReadonlyMap<string, string>; beforeCreate: pulumi.ResourceHook[] };
}

/**
 * Objects in the cluster. They are named by what they are, so a manifest can move to another file.
 * Pulumi never deletes one.
 */
export class KubernetesObjects extends Component {
  constructor(
    name: string,
    { objects, wait = false, once }: KubernetesObjectsArgs,
    options?: pulumi.ComponentResourceOptions,
  ) {
    super("KubernetesObjects", name, options);
    const make = (
      object: KubernetesObject,
      dependsOn: pulumi.CustomResourceOptions["dependsOn"],
    ) => {
      const annotations = {
        // Fields that somebody else set are taken over; otherwise the update fails with a conflict.
        ...(once ? {} : { "pulumi.com/patchForce": "true" }),
        ...(wait || isDefinition(object) ? {} : { "pulumi.com/skipAwait": "true" }),
        ...object.metadata.annotations,
      };
      return new ApiObject(
        { ...object, metadata: { ...object.metadata, annotations } },
        {
          ...this.child,
          dependsOn,
          retainOnDelete: true,
          hooks: { beforeCreate: once?.beforeCreate ?? [] },
          import: once?.running.get(identityOf(object)),
          ignoreChanges: once
            ? Object.keys(object).filter((key) => key !== "apiVersion" && key !== "kind")
            : [],
        },
      );
    };
    // Definitions come before what they define.
    const definitions = objects
      .filter(isDefinition)
      .map((object) => make(object, this.child.dependsOn));
    const after = definitions.length > 0 ? definitions : this.child.dependsOn;
    for (const object of objects.filter((each) => !isDefinition(each))) make(object, after);
    this.registerOutputs();
  }
}

const isDefinition = ({ kind }: KubernetesObject) => kind === "CustomResourceDefinition";

/** An object of any kind, by the type that the provider's SDK has for it. */
class ApiObject extends pulumi.CustomResource {
  constructor(object: KubernetesObject, options: pulumi.CustomResourceOptions) {
    const group = object.apiVersion.includes("/") ? object.apiVersion : `core/${object.apiVersion}`;
    const secret = object.kind === "Secret" ? ["data", "stringData"] : [];
    const inputs = Object.entries(object).map(([key, value]) => [
      key,
      secret.includes(key) ? pulumi.secret(value) : value,
    ]);
    super(`kubernetes:${group}:${object.kind}`, identityOf(object), Object.fromEntries(inputs), {
      ...options,
      additionalSecretOutputs: secret,
    });
  }
}
