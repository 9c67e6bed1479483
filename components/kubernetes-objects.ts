import * as pulumi from "@pulumi/pulumi";
import { identityOf, type KubernetesObject } from "../lib/config/apps/types.ts";
import { isCrd } from "../lib/releases/objects.ts";

/** The arguments of {@link KubernetesObjects}. */
export interface KubernetesObjectsArgs {
  /** The objects to apply. CRDs are applied first. */
  readonly objects: readonly KubernetesObject[];
  /** Whether to wait until they are ready, which requires the CNI. Defaults to false. */
  readonly wait?: boolean;
}

/**
 * Kubernetes objects that Pulumi updates but never deletes. Each Pulumi resource is named after the
 * Kubernetes object instead of this component, so that a manifest can move to another folder.
 */
export class KubernetesObjects extends pulumi.ComponentResource {
  constructor(name: string, args: KubernetesObjectsArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:KubernetesObjects", name, {}, opts);
    const { objects, wait = false } = args;
    const definitions = objects
      .filter(isCrd)
      .map((object) => new ApiObject(annotate(object, true), { parent: this }));
    for (const object of objects.filter((each) => !isCrd(each)))
      new ApiObject(annotate(object, wait), { parent: this, dependsOn: definitions });
    this.registerOutputs();
  }
}

function annotate(object: KubernetesObject, wait: boolean): KubernetesObject {
  const annotations = {
    // Otherwise an update conflicts with fields that another manager has set.
    "pulumi.com/patchForce": "true",
    // The default name is random, so losing the state would orphan the fields set earlier.
    "pulumi.com/patchFieldManager": "pulumi-phoebe",
    ...(wait ? {} : { "pulumi.com/skipAwait": "true" }),
    ...object.metadata.annotations,
  };
  return { ...object, metadata: { ...object.metadata, annotations } };
}

/** The fields that can hold an object's content, whether or not its manifest declares them. */
const contentFields = ["spec", "data", "stringData", "binaryData"];

/**
 * Returns the outputs to encrypt. The provider's outputs are the whole live object, so they include
 * what others wrote. For example, `kubectl apply` copies a Secret's values into an annotation.
 *
 * The content that a manifest declares stays readable, except in a Secret: Pulumi's diff takes old
 * values from the outputs. It can only encrypt top-level fields.
 */
function secretOutputsOf(object: KubernetesObject): string[] {
  const isReadable = (field: string) => object.kind !== "Secret" && field in object;
  return ["metadata", "status", ...contentFields.filter((field) => !isReadable(field))];
}

/**
 * A Kubernetes object of any kind, registered with the same Pulumi type token that the Kubernetes
 * provider's SDK would use.
 */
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
      retainOnDelete: true,
      // Offline, the provider cannot tell that a kind is cluster-scoped, and plans a replacement.
      // A real change of the namespace changes the resource's name.
      ignoreChanges: ["metadata.namespace"],
      additionalSecretOutputs: secretOutputsOf(object),
    });
  }
}
