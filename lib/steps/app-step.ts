/** Pulumi runs this script to install a release, CRDs or manifests. Its input is JSON on stdin. */

import { json } from "node:stream/consumers";
import { connect } from "../releases/connect.ts";
import { type AppTask, runAppTask } from "../releases/step.ts";
import { filterOutput } from "../util/output.ts";
import { registerSecrets } from "../util/redact.ts";
import { stringsIn } from "../util/yaml.ts";

filterOutput();
try {
  const { kubeconfig, task } = (await json(process.stdin)) as { kubeconfig: string; task: AppTask };
  const secrets =
    task.kind === "objects" ? task.objects.filter(({ kind }) => kind === "Secret") : [];
  registerSecrets(stringsIn(secrets.map(({ data, stringData }) => [data, stringData])));
  const context = connect(kubeconfig, (line) => process.stderr.write(`${line}\n`));
  process.stdout.write(`${await runAppTask(context, task)}\n`);
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`);
  process.exitCode = 1;
}
