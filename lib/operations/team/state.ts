/** Reads the records that runs leave in Pulumi's state, for other checkouts and other stacks. */

import { argv } from "../../clients/arguments.ts";
import { runPulumi } from "../../config/resolve-settings.ts";
import { fromStored, type StoredFormat } from "../../util/stored.ts";

/** A kind of record: the inputs of a component resource. Nothing in it is secret. */
export interface RecordKind<T> {
  /** The resource's type. */
  readonly type: string;
  readonly format: StoredFormat<T>;
}

/**
 * Returns a stack's record of one kind, or undefined if it has none.
 *
 * @throws {UserError} If the record is damaged, or its format is newer.
 */
export type RecordReader = <T>(kind: RecordKind<T>) => T | undefined;

/**
 * Reads a stack's state from Pulumi's backend. It decrypts nothing, and so needs no passphrase.
 *
 * @throws {UserError} If the backend does not have the stack, or cannot be read.
 */
export async function readRecords(root: string, stack: string): Promise<RecordReader> {
  const { deployment } = JSON.parse(await runPulumi(root, argv`stack export --stack ${stack}`));
  const resources: { urn: string; type: string; inputs?: object }[] = deployment?.resources ?? [];
  return ({ type, format }) => {
    const resource = resources.find((each) => each.type === type);
    if (!resource) return undefined;
    return fromStored(format, resource.inputs, {
      name: `The resource ${type} of the stack ${stack}`,
      ifDamaged:
        "It only records what earlier runs have applied. To forget that, run:\n" +
        `  pulumi state delete --stack ${stack} '${resource.urn}'`,
    });
  };
}
