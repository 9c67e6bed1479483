import type { KubernetesObject } from "../config/apps/types.ts";
import type { AppsContext, BootstrapRelease } from "./api.ts";
import { createCrds } from "./crds.ts";
import { createIfAbsent } from "./objects.ts";
import { installIfAbsent } from "./releases.ts";

/** Something to create once and never update: a Helm release, only its CRDs, or plain objects. */
export type AppTask =
  | { readonly kind: "release" | "crds"; readonly release: BootstrapRelease }
  | { readonly kind: "objects"; readonly objects: readonly KubernetesObject[] };

/** Runs a task and returns a summary for the log. */
export async function runAppTask(context: AppsContext, task: AppTask): Promise<string> {
  if (task.kind === "objects") {
    const created = await createIfAbsent(context, task.objects, "kustomize-controller");
    return `Created ${created} of ${task.objects.length} objects. Existing ones are unchanged.`;
  }
  if (task.kind === "crds")
    return `Created ${await createCrds(context, task.release)} CRDs. Existing ones are unchanged.`;
  const installed = await installIfAbsent(context, task.release);
  return installed ? "Installed." : "Already installed. Left unchanged.";
}
