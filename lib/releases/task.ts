import { identityOf, type KubernetesObject, releaseKeyOf } from "../config/apps/types.ts";
import type { AppsContext, BootstrapRelease } from "./api.ts";
import { createCrds } from "./crds.ts";
import { correctObject, correctRelease, requestRetry } from "./flux/correct.ts";
import { createIfAbsent } from "./objects.ts";
import { installIfAbsent } from "./releases.ts";

/** What the plan has found to correct, because Flux has never synced. */
export interface Corrections {
  /** Objects by their identity, and releases as `<namespace>/<release>`. */
  readonly outdated: readonly string[];
  /** The sync objects that Flux should try again afterwards. */
  readonly failing: readonly KubernetesObject[];
}

/** Something to create for Flux to take over: a Helm release, only its CRDs, or plain objects. */
export type AppTask = { readonly corrections?: Corrections } & (
  | { readonly kind: "release" | "crds"; readonly release: BootstrapRelease }
  | { readonly kind: "objects"; readonly objects: readonly KubernetesObject[] }
);

/** Runs a task and returns a summary for the log. */
export async function runAppTask(context: AppsContext, task: AppTask): Promise<string> {
  const { outdated = [], failing = [] } = task.corrections ?? {};
  if (task.kind === "objects") {
    const created = await createIfAbsent(context, task.objects, "kustomize-controller");
    const corrected: string[] = [];
    for (const object of task.objects.filter((each) => outdated.includes(identityOf(each))))
      if (await correctObject(context, object)) corrected.push(identityOf(object));
    const summary = `Created ${created} of ${task.objects.length} objects.`;
    if (corrected.length === 0) return `${summary} Existing ones are unchanged.`;
    await requestRetry(context, failing);
    return `${summary} Corrected ${corrected.join(", ")}.`;
  }
  if (task.kind === "crds")
    return `Created ${await createCrds(context, task.release)} CRDs. Existing ones are unchanged.`;
  if (await installIfAbsent(context, task.release)) {
    reportChange(context, task.release, true);
    return "Installed.";
  }
  if (
    !outdated.includes(releaseKeyOf(task.release)) ||
    !(await correctRelease(context, task.release))
  )
    return "Already installed. Left unchanged.";
  await requestRetry(context, failing);
  reportChange(context, task.release, false);
  return "Corrected its values.";
}

/** Adds a release to the run's summary. */
function reportChange({ report }: AppsContext, release: BootstrapRelease, isInstall: boolean) {
  const hostname = releaseKeyOf(release);
  report({
    type: "changed",
    hostname,
    change: { type: "release", version: release.chart.version, isInstall },
  });
  report({ type: "finished", hostname });
}
