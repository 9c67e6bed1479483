import type { KubernetesObject } from "../../config/apps.ts";
import { createIfAbsent } from "./objects.ts";
import { type BootstrapRelease, type InstallClients, installIfAbsent } from "./releases.ts";

/** What a step adds to the cluster if it is absent. */
export type AppTask =
  | { readonly kind: "release"; readonly release: BootstrapRelease }
  | { readonly kind: "objects"; readonly objects: readonly KubernetesObject[] };

/** Runs a task and returns a summary for Pulumi's output. */
export async function runAppTask(clients: InstallClients, task: AppTask): Promise<string> {
  if (task.kind === "objects") {
    const created = await createIfAbsent(clients, task.objects);
    return `Created ${created} of ${task.objects.length} objects. Existing ones are unchanged.`;
  }
  const installed = await installIfAbsent(clients, task.release);
  return installed ? "Installed." : "Already installed. Left unchanged.";
}
