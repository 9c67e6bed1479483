/** Finds the records that runs leave in Pulumi's state. */

import { fromStored, type StoredFormat } from "../util/stored.ts";

/** A resource in the output of `pulumi stack export`. */
export interface StateResource {
  readonly urn: string;
  readonly type: string;
  readonly id?: string;
  /** The resource option `import` of its last update. It may have another format than `id`. */
  readonly importID?: string;
  readonly inputs?: object;
  readonly outputs?: Readonly<Record<string, unknown>>;
  readonly protect?: boolean;
  /** Whether the stack only reads it. */
  readonly external?: boolean;
  /** Whether it has been replaced, and is yet to be deleted. */
  readonly delete?: boolean;
}

/** A stack's state. Its secrets are encrypted. */
export interface PulumiState {
  readonly stack: string;
  readonly resources: readonly StateResource[];
  /** Whether an operation is running, or was running when its run was killed. */
  readonly isBusy?: boolean;
}

/** A kind of record: the inputs of a component resource. Nothing in it is secret. */
export interface RecordKind<T> {
  /** The resource's type. */
  readonly type: string;
  readonly format: StoredFormat<T>;
  /** Whether the resource has the output `stamp`, which says when the record was stored. */
  readonly isTimed?: boolean;
}

/**
 * Returns a stack's record of one kind, or undefined if it has none.
 *
 * @throws {UserError} If the record is damaged, or its format is newer.
 */
export function recordIn<T>(
  { stack, resources }: PulumiState,
  { type, format }: RecordKind<T>,
): T | undefined {
  const resource = resources.find((each) => each.type === type);
  if (!resource) return undefined;
  return fromStored(format, resource.inputs, {
    name: `The resource ${type} of the stack ${stack}`,
    ifDamaged:
      "It only records what earlier runs have applied. To forget that, run:\n" +
      `  pulumi state delete --stack ${stack} '${resource.urn}'`,
  });
}
