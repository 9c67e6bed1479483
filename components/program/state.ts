/** Reads Pulumi's state from within the program, to which Pulumi does not pass it. */

import * as pulumi from "@pulumi/pulumi";
import type { PulumiState } from "../../lib/config/pulumi-state.ts";
import { stateReader } from "../../lib/operations/team/state.ts";
import type { UserError } from "../../lib/util/errors.ts";
import { oncePerRun } from "./once-per-run.ts";

/** Reads the state of a stack of this project. Returns the error if that fails. */
export function readStackState(stack: string): Promise<PulumiState | UserError> {
  const organization = pulumi.getOrganization();
  // A self-managed backend has no organizations, and older ones accept no qualified name.
  const prefix = organization === "organization" ? "" : `${organization}/${pulumi.getProject()}/`;
  return stateReader(prefix)(stack);
}

/** Returns the selected stack's state as it was before this run. */
export const readOwnState = oncePerRun(() => readStackState(pulumi.getStack()));
