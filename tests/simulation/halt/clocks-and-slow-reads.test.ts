/** Neither a slow answer nor a wrong clock on this computer changes how old something seems. */
import { describe, expect, test } from "vitest";
import { findInKubernetes, readNodeHealth } from "../../../lib/rollout/observe/read-node.ts";
import { readRelease } from "../../../lib/rollout/observe/release.ts";
import type { Cluster } from "../model/cluster.ts";
import { crashingContainer } from "../model/container.ts";
import { answerOf, declaredNode } from "../support/decisions.ts";
import { declareUpgrade, expectOneRun, ordinaryCluster } from "../support/everyday.ts";
import {
  disruptionsOf,
  expectFailed,
  rewriteApi,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { addReleases } from "../support/releases.ts";

const slowlyAnswering = (pattern: RegExp) => (call: string) => (pattern.test(call) ? 9 : 0);

describe.each<[string, Partial<Cluster>]>([
  ["slow answers", { answerSecondsOf: slowlyAnswering(/^services|replicasets$/) }],
  ["a clock that is 20 seconds ahead", { clockErrors: { ada: 20 } }],
  ["a clock that is an hour ahead", { clockErrors: { ada: 3600 } }],
])("with %s,", (_, distortion) => {
  test("a crash loop halts the rollout, although its pod runs whenever it is listed", async () => {
    const sim = await smallCluster();
    const { scheduler, workloads } = Object.assign(sim.cluster, distortion);
    workloads.add("DaemonSet", "shipper", { on: ["c1"] });
    rewriteApi(/pods\?.*status.phase/, (answer) => {
      if (sim.machine("c1").image.talosVersion === "v1.14.1") return answer;
      // The fourth run of a container that crashes after two seconds begins after 36 seconds.
      const { status } = crashingContainer({ afterSeconds: 2 }, scheduler.now - 37, scheduler.now);
      for (const pod of answer.items)
        if (pod.metadata.labels.app === "shipper") pod.status.containerStatuses = [status];
      return answer;
    });
    declareUpgrade(sim);
    const run = await sim.up();
    expectFailed(run, ["halted", "DaemonSet apps/shipper"]);
    expect(disruptionsOf(run)).not.toContain("drain w1");
  });

  test("a Talos controller that has only just restarted has not recovered", async () => {
    const sim = await smallCluster();
    const { scheduler } = Object.assign(sim.cluster, distortion);
    const failure = { controller: "k8s.Failing", error: "invalid", count: 5, runSeconds: 1 };
    rewriteTalos("controllerFailures", () => [
      { ...failure, failedAt: scheduler.now - 4, restartedAt: scheduler.now },
    ]);
    const node = declaredNode(sim, "w1");
    const { conditions } = await answerOf(sim, async (context) =>
      readNodeHealth(context, node, await findInKubernetes(context, node)),
    );
    expect(conditions.map(({ reason }) => reason)).toContain("KeepsFailing");
  });

  test("a release's pods are judged at the time when they were listed", async () => {
    const sim = await smallCluster();
    addReleases(sim);
    const startedAt = Object.assign(sim.cluster, distortion).scheduler.now;
    const { now } = await answerOf(sim, (context) => readRelease(context, "apps/cilium"));
    expect(Math.abs(now - startedAt)).toBeLessThan(2);
  });
});

test.each([3600, -3600])(
  "an upgrade takes as long with a clock that is off by %i s",
  async (error) => {
    const secondsWith = async (ada: number) => {
      const { sim, workloads } = await ordinaryCluster({ storage: "longhorn" });
      sim.cluster.clockErrors = { ada };
      // The drain outlasts its timeout only because it sees that the other pod is still starting.
      const slow = {
        replicas: 2,
        on: ["c1", "c1"],
        startSeconds: 400,
        budget: { minAvailable: 1 },
      };
      workloads.add("Deployment", "search", slow);
      return (await expectOneRun(sim)).seconds;
    };
    expect(Math.abs((await secondsWith(error)) - (await secondsWith(0)))).toBeLessThan(120);
  },
);
