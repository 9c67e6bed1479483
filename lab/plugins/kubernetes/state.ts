/**
 * What the official plugin stores in Pulumi's state for an object, and which parts of it are
 * secret. The names in parentheses are those of its functions.
 *
 * @see https://github.com/pulumi/pulumi-kubernetes/blob/master/provider/pkg/provider/provider.go
 */
import { isDeepStrictEqual } from "node:util";
import { containsSecret, type Differences, isSecret, secret, type Values } from "../plugin.ts";

const isMap = (value: unknown): value is Values =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isSecret(value);

/** Returns an object's outputs: all of the live object, whoever wrote it (`checkpointObject`). */
export const toOutputs = (live: Values, inputs: Values, fieldManager: string): Values => ({
  ...live,
  __inputs: inputs,
  __initialApiVersion: inputs.apiVersion,
  __fieldManager: fieldManager,
});

/** Marks the secrets in a result. `inputs` are those of the request, with their secrets marked. */
export function markSecrets({ __inputs, ...result }: Values, inputs: Values): Values {
  return {
    ...copySecretMarks(result, inputs),
    __inputs: __inputs && copySecretMarks(__inputs, inputs),
  };
}

/**
 * Marks each value that is secret in the inputs (`annotateSecrets`). In a Secret it marks only
 * `data` and `stringData`, even if other inputs are secret.
 */
function copySecretMarks(values: Values, inputs: Values): Values {
  const mark = (key: string, value: unknown) => {
    if (values.kind === "Secret")
      return ["data", "stringData"].includes(key) ? secret(value) : value;
    if (isMap(value) && isMap(inputs[key])) return copySecretMarks(value, inputs[key]);
    return containsSecret(inputs[key]) ? secret(value) : value;
  };
  return Object.fromEntries(Object.entries(values).map(([key, value]) => [key, mark(key, value)]));
}

/**
 * Moves a Secret's `stringData` into `data` (`normalizeInputs`). Kubernetes does not store
 * `stringData`, so server-side apply cannot track its keys.
 */
export function encodeStringData({ stringData, ...object }: Values): Values {
  if (!stringData) return object;
  const encoded = Object.entries(stringData).map(([key, text]) => [
    key,
    Buffer.from(String(text)).toString("base64"),
  ]);
  return { ...object, data: { ...object.data, ...Object.fromEntries(encoded) } };
}

/** Returns the declared fields' live values, which a refresh stores as inputs (`pruneMap`). */
export function selectDeclared(live: Values, declared: Values): Values {
  const select = (value: unknown, shape: unknown): unknown => {
    if (Array.isArray(value) && Array.isArray(shape))
      return value.slice(0, shape.length).map((item, index) => select(item, shape[index]));
    return isMap(value) && isMap(shape) ? selectDeclared(value, shape) : value;
  };
  const entries = Object.entries(live).filter(([key]) => Object.hasOwn(declared, key));
  return Object.fromEntries(entries.map(([key, value]) => [key, select(value, declared[key])]));
}

/** Lists the differences between old and new inputs. A list is compared as a whole. */
export function listDifferences(before: unknown, after: unknown, path = ""): Differences {
  if (isDeepStrictEqual(before, after)) return [];
  if (before === undefined) return [[path, "ADD"]];
  if (after === undefined) return [[path, "DELETE"]];
  if (!isMap(before) || !isMap(after)) return [[path, "UPDATE"]];
  return Object.keys({ ...before, ...after }).flatMap((key) => {
    const child = /^\w+$/.test(key) ? `${path && `${path}.`}${key}` : `${path}["${key}"]`;
    return listDifferences(before[key], after[key], child);
  });
}
