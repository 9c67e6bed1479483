/**
 * Finds what Pulumi would interpret in a manifest or in Helm values, which are only data for
 * Kubernetes. Pulumi has no way to escape it, so it is refused.
 */
import type { Problem } from "../../util/config-error.ts";
import type { KubernetesObject } from "./types.ts";

/**
 * The keys by which the SDK (`__pulumiAsset`) and the engine (the signature) recognize assets,
 * secrets, outputs and resources. The engine reads an asset's file or URL.
 *
 * @see https://github.com/pulumi/pulumi/blob/master/sdk/nodejs/runtime/rpc.ts
 */
const specialKey = /^(__pulumi|__proto__$|4dabf18193072939515e22adb298388d$)/;

/**
 * The strings that stand for unknown values of each type, which a preview does not compare.
 *
 * @see https://github.com/pulumi/pulumi/blob/master/sdk/go/common/resource/plugin/rpc.go
 */
const unknownValues = new Set([
  "1c4a061d-8072-4f0a-a4cb-0ff528b18fe7",
  "3eeb2bf0-c639-47a8-9e75-3b44932eb421",
  "04da6b54-80e4-46f7-96ec-b56ff0331ba9",
  "6a19a0b0-7e62-4c92-b797-7f8e31da9cc2",
  "030794c1-ac77-496b-92df-f27374a8bd58",
  "e48ece36-62e2-4504-bad9-02848725956a",
  "dd056dcd-154b-4c76-9bd3-c8f88648b5ff",
]);

/** The groups of the provider's own resources, which render charts, read files and run programs. */
const providerGroup = /^(helm\.sh|kustomize|yaml)\//;

const detail = "has a special meaning to Pulumi. Remove it";

/** Lists the keys and values, at any depth, that Pulumi would not pass on as they are. */
export function findPulumiValues(value: unknown, path: readonly string[] = []): Problem[] {
  if (typeof value === "string" && unknownValues.has(value))
    return [{ path: path.join("."), detail }];
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([key, item]) =>
    specialKey.test(key)
      ? [{ path: [...path, key].join("."), detail }]
      : findPulumiValues(item, [...path, key]),
  );
}

/** Lists what would make a manifest more to Pulumi than one Kubernetes object. */
export function findPulumiSyntax(object: KubernetesObject): Problem[] {
  const problems = findPulumiValues(object);
  // `apiVersion` and `kind` become the resource's type.
  if (providerGroup.test(object.apiVersion))
    problems.push({
      path: "apiVersion",
      detail:
        "belongs to a Pulumi resource, not to a Kubernetes object. For a chart, write a " +
        "release.yaml",
    });
  // Such fields are the provider's and the engine's bookkeeping, such as `__inputs`.
  const internal = Object.keys(object).filter((key) => /^__/.test(key) && !specialKey.test(key));
  return [...problems, ...internal.map((path) => ({ path, detail }))];
}

/** Lists the annotations that configure the provider. They matter on objects that it manages. */
export const findPulumiAnnotations = (annotations: object | null | undefined): Problem[] =>
  Object.keys(annotations ?? {})
    .filter((key) => key.startsWith("pulumi.com/"))
    .map((key) => ({ path: `metadata.annotations.${key}`, detail }));
