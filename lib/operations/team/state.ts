/** Reads the records that runs leave in Pulumi's state, for other checkouts and other stacks. */

import { argv } from "../../clients/arguments.ts";
import { runPulumi } from "../../config/resolve-settings.ts";
import { fromStored, type StoredFormat } from "../../util/stored.ts";
import { sha256 } from "../../util/strings.ts";
import { sortKeys } from "../../util/values.ts";

/** A kind of record: the inputs of a component resource. Nothing in it is secret. */
export interface RecordKind<T> {
  /** The resource's type. */
  readonly type: string;
  readonly format: StoredFormat<T>;
  /** Whether the resource has the output `stamp`, which says when the record was stored. */
  readonly isTimed?: boolean;
}

/** Ties a time to a record. A run that is killed may store the record, and keep the old output. */
export const stampOf = (inputs: unknown, time: number) => ({
  time: Math.floor(time),
  digest: sha256(JSON.stringify(sortKeys(inputs))).slice(0, 16),
});

/** What a stack's state says about its runs. */
export interface StackState {
  /**
   * Returns the record of one kind, or undefined if there is none.
   *
   * @throws {UserError} If the record is damaged, or its format is newer.
   */
  read<T>(kind: RecordKind<T>): T | undefined;
  /** When Pulumi last stored a different record of one kind, in seconds since the Unix epoch. */
  storedAt(kind: RecordKind<unknown>): number | undefined;
  /** Whether a step is running, or was running when its run was killed. */
  readonly isBusy: boolean;
}

/** The state of a stack that has never run. */
export const emptyState: StackState = {
  read: () => undefined,
  storedAt: () => undefined,
  isBusy: false,
};

interface Deployment {
  readonly resources?: readonly {
    readonly urn: string;
    readonly type: string;
    readonly inputs?: object;
    readonly outputs?: { readonly stamp?: ReturnType<typeof stampOf> };
  }[];
  readonly pending_operations?: readonly unknown[];
}

/**
 * Reads a stack's state from Pulumi's backend. It decrypts nothing, and so needs no passphrase.
 *
 * @throws {UserError} If the backend does not have the stack, or cannot be read.
 */
export async function readState(root: string, stack: string): Promise<StackState> {
  const exported = await runPulumi(root, argv`stack export --stack ${stack}`);
  const { resources = [], pending_operations: pending = [] }: Deployment =
    JSON.parse(exported).deployment ?? {};
  const find = (type: string) => resources.find((each) => each.type === type);
  return {
    read({ type, format }) {
      const resource = find(type);
      if (!resource) return undefined;
      return fromStored(format, resource.inputs, {
        name: `The resource ${type} of the stack ${stack}`,
        ifDamaged:
          "It only records what earlier runs have applied. To forget that, run:\n" +
          `  pulumi state delete --stack ${stack} '${resource.urn}'`,
      });
    },
    storedAt({ type }) {
      const { inputs, outputs: { stamp } = {} } = find(type) ?? {};
      return stamp && stamp.digest === stampOf(inputs, 0).digest ? stamp.time : undefined;
    },
    isBusy: pending.length > 0,
  };
}
