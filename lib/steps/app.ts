import { readKubeconfig } from "../clients/credentials.ts";
import { systemClock } from "../clients/system.ts";
import { releaseKeyOf } from "../config/apps/types.ts";
import { connectApps } from "../releases/connect.ts";
import { type AppTask, runAppTask } from "../releases/task.ts";
import { type ProgressEvent, safeMessageOf } from "../rollout/model/events.ts";
import { registerSecrets } from "../util/redact.ts";
import { stringsIn } from "../util/values.ts";
import type { AppRequest, StepHost } from "./protocol.ts";

/** Adds a release, its CRDs or objects to the cluster, if they are absent. */
export async function runAppStep({ task, kubeconfig }: AppRequest, host: StepHost) {
  registerSecrets([readKubeconfig(kubeconfig).key, ...secretValuesIn(task)]);
  // Other steps write to the journal at the same time, so each line names its subject.
  const subject = task.kind === "objects" ? "manifests" : releaseKeyOf(task.release);
  const record = (line: string) => host.journal?.log(`${subject}: ${line}`);
  const log = (line: string) => {
    record(line);
    host.log(line);
  };
  const report = (event: ProgressEvent) =>
    host.journal?.record({ hostname: subject, ...event, at: systemClock.now() });

  try {
    log(await runAppTask(connectApps(kubeconfig, { signal: host.signal, log, report }), task));
    return {};
  } catch (error) {
    record(safeMessageOf(error));
    report({
      type: "failed",
      failure: `${subject} could not be installed. Pulumi shows the error.`,
    });
    throw error;
  }
}

function secretValuesIn(task: AppTask): string[] {
  const objects = task.kind === "objects" ? task.objects : [];
  const secrets = objects.filter(({ kind }) => kind === "Secret");
  return stringsIn(secrets.map(({ data, stringData }) => [data, stringData]));
}
