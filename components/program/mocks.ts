/** What the program does differently in a user's unit test, under `pulumi.runtime.setMocks`. */

import * as pulumi from "@pulumi/pulumi";
import { readStackFile, type Settings, stackFiles } from "../../lib/config/settings.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";

/**
 * Whether `setMocks` has been called. No setting or variable can make this true.
 *
 * @throws {UserError} If Pulumi's engine runs the program too. The engine would see no resources,
 *   and delete the resources in its state.
 */
export function isMocked(): boolean {
  // Not `instanceof`: the test may have called another copy of @pulumi/pulumi.
  if (!("mocks" in (pulumi.runtime.getMonitor() ?? {}))) return false;
  if (pulumi.runtime.getEngine() === undefined) return true;
  throw new UserError(
    "The program called pulumi.runtime.setMocks in a real run, which would hide all resources " +
      "from Pulumi. Call it only in tests, and do not import them from the program.",
  );
}

/**
 * Returns the stack file's settings, which Pulumi does not pass to a test.
 *
 * @param overrides - The settings that the test has set. With them, the stack needs no file.
 */
export function readMockedSettings(overrides: Settings): Settings {
  const stack = pulumi.getStack();
  if (Object.keys(overrides).length > 0 && !stackFiles(projectRoot).has(stack)) return overrides;
  return { ...readStackFile(projectRoot, `Pulumi.${stack}.yaml`), ...overrides };
}
