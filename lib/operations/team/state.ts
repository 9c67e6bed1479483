/** Reads the records that runs leave in Pulumi's state, for other checkouts and other stacks. */

import { type PulumiState, type RecordKind, recordIn } from "../../config/pulumi-state.ts";
import { exportState } from "../../config/resolve-settings.ts";
import { UserError } from "../../util/errors.ts";
import { projectRoot } from "../../util/paths.ts";
import { sha256 } from "../../util/strings.ts";
import { sortKeys } from "../../util/values.ts";

export type { RecordKind };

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

/** Reads the state of one of the project's stacks. Returns the error if that fails. */
export type StateReader = (stack: string) => Promise<PulumiState | UserError>;

/** @param prefix - What Pulumi needs before a stack's name, such as `org/project/`. */
export const stateReader =
  (prefix = ""): StateReader =>
  (stack) =>
    exportState(projectRoot, prefix + stack).catch(
      ({ message }: Error) =>
        new UserError(`Cannot read the state of the stack ${stack}: ${message}`),
    );

/** Returns the records in a state. */
export function recordsIn(state: PulumiState): StackState {
  return {
    read: (kind) => recordIn(state, kind),
    storedAt({ type }) {
      const { inputs, outputs } = state.resources.find((each) => each.type === type) ?? {};
      const stamp = outputs?.stamp as ReturnType<typeof stampOf> | undefined;
      return stamp && stamp.digest === stampOf(inputs, 0).digest ? stamp.time : undefined;
    },
    isBusy: state.isBusy === true,
  };
}
