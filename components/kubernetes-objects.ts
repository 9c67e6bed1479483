import * as pulumi from "@pulumi/pulumi";
import { identityOf, type KubernetesObject } from "../lib/config/apps/types.ts";
import type { RepositoryTexts } from "../lib/config/secrets/repository-texts.ts";
import { appFieldManager } from "../lib/releases/api.ts";
import { connectApps } from "../lib/releases/connect.ts";
import { keepUndeclaredFields } from "../lib/releases/field-managers.ts";
import { isCrd } from "../lib/releases/objects.ts";
import { markPrivateTexts } from "./private-texts.ts";
import { awaitOutput } from "./program/await-output.ts";
import { throwForPulumi } from "./program/log.ts";
import type { ReleaseTracker } from "./program/releases.ts";

/** The arguments of {@link manageObjects}. */
interface ObjectsArgs {
  /** The objects to apply. CRDs are applied first. */
  readonly objects: readonly KubernetesObject[];
  /** Whether to wait until they are ready, which requires the CNI. */
  readonly wait: boolean;
  readonly kubeconfig: pulumi.Input<string>;
  /** What git has of the user's files. Any other data of a ConfigMap is encrypted. */
  readonly repository?: RepositoryTexts;
  readonly changes: ObjectChanges;
  /** Names the objects that stay as they are. */
  readonly held?: readonly string[];
}

/** Makes the changes of objects a part of the rollout. Only Pulumi's engine knows which change. */
export class ObjectChanges {
  /** Whether this run has to verify an object. A preview assumes that of any write. */
  hasAny = false;
  readonly #tracker: ReleaseTracker;
  /** The only hook of an object that runs in a preview. */
  readonly previewHook = new pulumi.ResourceHook(
    "objects-change",
    () => {
      this.hasAny ||= pulumi.runtime.isDryRun();
    },
    { onDryRun: true },
  );

  constructor(tracker: ReleaseTracker) {
    this.#tracker = tracker;
  }

  /** Call it right before the provider writes an object. */
  async begin(object: KubernetesObject, operation: "create" | "update"): Promise<void> {
    if (await this.#tracker.beginObject(object, operation).catch(throwForPulumi))
      this.hasAny = true;
  }
}

type Access = Omit<ObjectsArgs, "objects" | "wait">;

/**
 * Creates a resource for each Kubernetes object. Pulumi updates them, but never deletes them.
 *
 * The resources have no component of their own, and their names leave out the kind, which is in
 * their type. Otherwise a long kind would push Pulumi's Status column out of a terminal with 100
 * columns.
 */
export function manageObjects(
  { objects, wait, ...access }: ObjectsArgs,
  { parent, dependsOn }: { parent: pulumi.Resource; dependsOn: readonly pulumi.Resource[] },
): pulumi.Resource[] {
  const definitions = objects
    .filter(isCrd)
    .map(
      (object) =>
        new ApiObject(annotate(object, true), access, { parent, dependsOn: [...dependsOn] }),
    );
  const options = { parent, dependsOn: [...dependsOn, ...definitions] };
  const others = objects
    .filter((object) => !isCrd(object))
    .map((object) => new ApiObject(annotate(object, wait), access, options));
  return [...definitions, ...others];
}

function annotate(object: KubernetesObject, wait: boolean): KubernetesObject {
  const annotations = {
    // Otherwise an update conflicts with fields that another manager has set.
    "pulumi.com/patchForce": "true",
    // The default name is random, so losing the state would orphan the fields set earlier.
    "pulumi.com/patchFieldManager": appFieldManager,
    ...(wait ? {} : { "pulumi.com/skipAwait": "true" }),
    ...object.metadata.annotations,
  };
  return { ...object, metadata: { ...object.metadata, annotations } };
}

/**
 * Returns the hooks that add an object to the baseline before it is written. They also stop an
 * update from deleting fields that the manifest never declared.
 */
function hooksOf(
  object: KubernetesObject,
  { kubeconfig, changes }: Access,
): pulumi.ResourceHookBinding {
  const prepareUpdate = async () => {
    await changes.begin(object, "update");
    const context = connectApps(await awaitOutput(pulumi.output(kubeconfig)));
    const manager = object.metadata.annotations?.["pulumi.com/patchFieldManager"];
    await keepUndeclaredFields(context, object, manager).catch(throwForPulumi);
  };
  const before = (operation: string, prepare: () => Promise<void>) => [
    changes.previewHook,
    new pulumi.ResourceHook(`${identityOf(object)}-before-${operation}`, prepare, {
      onDryRun: false,
    }),
  ];
  return {
    beforeCreate: before("create", () => changes.begin(object, "create")),
    beforeUpdate: before("update", prepareUpdate),
  };
}

/** The fields that can hold an object's content, whether or not its manifest declares them. */
const contentFields = ["spec", "data", "stringData", "binaryData"];

/**
 * Returns the outputs to encrypt. The provider's outputs are the whole live object, so they include
 * what others wrote. For example, `kubectl apply` copies a Secret's values into an annotation.
 *
 * The content that a manifest declares stays readable, except in a Secret: Pulumi's diff takes old
 * values from the outputs. Pulumi can only encrypt top-level fields.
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
  constructor(object: KubernetesObject, access: Access, options: pulumi.CustomResourceOptions) {
    const group = object.apiVersion.includes("/") ? object.apiVersion : `core/${object.apiVersion}`;
    const secret = object.kind === "Secret" ? ["data", "stringData"] : [];
    const inputs = Object.entries(object).map(([key, value]) => {
      if (secret.includes(key)) return [key, pulumi.secret(value)];
      const isData = key === "data" || key === "binaryData";
      return [key, isData ? markPrivateTexts(value, access.repository) : value];
    });
    const name = [object.metadata.namespace, object.metadata.name].filter(Boolean).join("/");
    super(`kubernetes:${group}:${object.kind}`, name, Object.fromEntries(inputs), {
      ...options,
      retainOnDelete: true,
      hooks: hooksOf(object, access),
      // Offline, the provider cannot tell that a kind is cluster-scoped, and plans a replacement.
      // A real change of the namespace changes the resource's name.
      ignoreChanges: access.held?.includes(identityOf(object)) ? ["*"] : ["metadata.namespace"],
      additionalSecretOutputs: secretOutputsOf(object),
    });
  }
}
