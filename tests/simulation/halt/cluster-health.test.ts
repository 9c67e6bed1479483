import { expect, onTestFinished, test, vi } from "vitest";
import { workloadsIn } from "../../../lib/rollout/health/workloads.ts";
import { readClusterHealth } from "../../../lib/rollout/observe/cluster-health.ts";
import { anyApiServer } from "../../../lib/rollout/observe/kubernetes.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import { timestamp } from "../model/storage.ts";
import { FakeTalos } from "../model/talos-api.ts";
import { answerOf } from "../support/decisions.ts";
import { ordinaryCluster } from "../support/everyday.ts";

type Answer = (exitedAt: number) => Promise<Record<string, string>>;

test.each<[string, string, Answer]>([
  ["has booted since", "working", async (exit) => ({ machined: timestamp(exit + 5) })],
  [
    "has only restarted its kubelet since",
    "restarted",
    async (exit) => ({ machined: timestamp(exit - 900), kubelet: timestamp(exit + 5) }),
  ],
  ["reports no time", "restarted", async () => ({ machined: "" })],
  ["does not answer", "restarted", () => Promise.reject(new ClientError("rejected", "no answer"))],
])("a pod that exited on a node that %s counts as %s", async (_, state, answer) => {
  const { sim, workloads } = await ordinaryCluster({ controlPlane: 1, workers: 0 });
  const { now } = sim.cluster.scheduler;
  workloads.add("DaemonSet", "shipper").crashedAt.set(sim.machine("c1"), now - 30);
  const spy = vi.spyOn(FakeTalos.prototype, "serviceStarts");
  spy.mockImplementation(() => answer(now - 30));
  onTestFinished(() => spy.mockRestore());

  const health = await answerOf(sim, async (context) =>
    readClusterHealth(context, await anyApiServer(context), sim.stack.declare().nodes),
  );
  const all = workloadsIn(health.workloads, { compared: ["c1"], changed: ["c1"], now });
  expect(all.find(({ name }) => name === "apps/shipper")?.pods).toMatchObject([{ state }]);
});
