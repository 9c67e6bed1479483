/** The time that one comparison with the baseline takes in a cluster with many workloads. */
import { setTimeout as delay } from "node:timers/promises";
import pMap from "p-map";
import { test } from "vitest";
import { connectToLab } from "../../lab/connect.ts";
import { findRegressions } from "../../lib/rollout/halt/regressions.ts";
import { baselineFor } from "../../lib/rollout/halt/take-baseline.ts";
import { readClusterHealth } from "../../lib/rollout/observe/cluster-health.ts";
import { listItems } from "../../lib/rollout/observe/kubernetes.ts";
import { Lab, nodes, root } from "../e2e/lab.ts";
import { medianSeconds, report } from "./measure.ts";

const count = 1000;

function deployment(index: number) {
  const labels = { app: `app-${index}` };
  const containers = [{ name: "app", image: "example/app:1" }];
  return {
    apiVersion: "apps/v1",
    kind: "Deployment",
    metadata: { name: labels.app },
    spec: {
      selector: { matchLabels: labels },
      template: { metadata: { labels }, spec: { containers } },
    },
  };
}

test("a comparison with the baseline", async () => {
  const lab = await Lab.start("comparison", {
    endpoint: "https://10.163.0.11:6443",
    nodes: nodes("comparison", "10.163.0", { controlPlane: 1, workers: 1 }),
    apps: "apps",
  });
  await lab.upWithoutCheck();
  await lab.writeCredentials();
  const { stack, context, api } = await connectToLab({
    folder: lab.folder,
    stack: "lab",
    project: root,
  });
  const compare = async () => {
    const health = await readClusterHealth(context, api, stack.nodes);
    findRegressions(baselineFor(undefined, health), health);
  };
  const empty = await medianSeconds(5, compare);

  const path = "/apis/apps/v1/namespaces/default/deployments";
  await pMap(
    Array.from({ length: count }, (_, index) => deployment(index)),
    (body) => api.request(path, { method: "POST", body }),
    { concurrency: 4 },
  );
  while ((await listItems(api, "/api/v1/namespaces/default/pods")).length < count)
    await delay(5000);

  const full = await medianSeconds(5, compare);
  const kubectl = await medianSeconds(5, () =>
    lab.kubectl("get", "deployments,pods", "--all-namespaces", "--output=json"),
  );
  report("a comparison of 2 nodes and the starter apps", `${empty.toFixed(2)} s`);
  report("the same with 1,000 Deployments and their pods", `${full.toFixed(2)} s`);
  report("kubectl get of these Deployments and pods", `${kubectl.toFixed(2)} s`);
  report("  ratio", (full / kubectl).toFixed(2));
});
