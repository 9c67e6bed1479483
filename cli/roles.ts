/** `phoebe roles`: prints the Kubernetes roles for those who work without the cluster's secrets. */

import { stringify } from "yaml";
import { listRoleObjects } from "../lib/operations/team/roles.ts";
import type { StackOptions } from "./command.ts";
import { locateStack, selectedStack } from "./select-stack.ts";
import { readStackOffline } from "./stack.ts";

export async function roles(options: StackOptions): Promise<void> {
  const { stack } = await readStackOffline(locateStack(options.stack ?? (await selectedStack())));
  const documents = listRoleObjects(stack.healthChecks ?? []).map((object) =>
    stringify(object, { aliasDuplicateObjects: false }),
  );
  console.log(documents.join("---\n").trimEnd());
}
