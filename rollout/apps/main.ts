/** Pulumi runs this script to install a release, CRDs or manifests. Its input is JSON on stdin. */
import { json } from "node:stream/consumers";
import { connect } from "./connect.ts";
import { type AppTask, runAppTask } from "./step.ts";

try {
  const { kubeconfig, task } = (await json(process.stdin)) as { kubeconfig: string; task: AppTask };
  const context = connect(kubeconfig, (line) => process.stderr.write(`${line}\n`));
  process.stdout.write(`${await runAppTask(context, task)}\n`);
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`);
  process.exitCode = 1;
}
