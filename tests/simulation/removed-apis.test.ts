/** A Kubernetes minor upgrade warns of the clients that still use an API version that it removes. */
import { expect, test } from "vitest";
import { ApiError } from "../../lib/util/errors.ts";
import { converge, previewText, recordCalls, smallCluster, throwing } from "./helpers.ts";
import type { Simulation } from "./simulation.ts";

/** Kubernetes 1.36 replaces the first version of the kind Workload with the second. */
const [removed, successor] = ["scheduling.k8s.io/v1alpha1", "scheduling.k8s.io/v1alpha2"];
const listOf = (apiVersion: string) => `/apis/${apiVersion}/workloads?limit=500`;

const writtenBy = (manager: string, apiVersion = removed) => ({
  metadata: { namespace: "tenant", name: "training", managedFields: [{ manager, apiVersion }] },
});

/** A cluster that serves the removed API, and is about to be upgraded to Kubernetes 1.36. */
async function beforeUpgrade(list: object, listedThrough = removed): Promise<Simulation> {
  const sim = await smallCluster();
  const resources = ["workloads/status", "workloads"].map((name) => ({ name, kind: "Workload" }));
  sim.cluster.optionalApis.set(`/apis/${removed}`, { resources });
  sim.cluster.optionalApis.set(listOf(listedThrough), list);
  sim.stack.kubernetesVersion = "v1.36.3";
  return sim;
}

test("the preview and the run name the client, and the upgrade goes on", async () => {
  const sim = await beforeUpgrade({ items: [writtenBy("kueue")] });
  const warning =
    `Warning: Kubernetes 1.36 removes Workload of ${removed}. These clients have written it: ` +
    `kueue (tenant/training). Update them to use ${successor}.`;
  expect(await previewText(sim)).toContain(warning);
  expect((await converge(sim)).planText).toContain(warning);
});

test("a client of the successor is not named", async () => {
  const sim = await beforeUpgrade({ items: [writtenBy("kueue", successor)] });
  expect(await previewText(sim)).not.toContain("Warning");
});

test("the objects are listed through the successor, if that is served", async () => {
  const sim = await beforeUpgrade({ items: [writtenBy("kueue")] }, successor);
  const calls = recordCalls(sim, /workloads/);
  expect(await previewText(sim)).toContain("kueue");
  expect(new Set(calls)).toEqual(new Set([`GET ${listOf(successor)}`]));
});

test.each([
  ["a patch upgrade reads no API", "v1.35.2", []],
  ["a removed API that is not served is not listed", "v1.36.3", [`GET /apis/${removed}`]],
])("%s", async (_, kubernetesVersion, expected) => {
  const sim = await smallCluster();
  sim.stack.kubernetesVersion = kubernetesVersion;
  const calls = recordCalls(sim, /scheduling/);
  expect(await previewText(sim)).not.toContain("Warning");
  expect([...new Set(calls)]).toEqual(expected);
});

test("a list that fails is reported, and the upgrade goes on", async () => {
  const sim = await beforeUpgrade({ items: [] });
  sim.before(`GET ${listOf(removed)}`, throwing(new ApiError(500, "corrupt object")));
  expect((await converge(sim)).planText).toMatch(/could not check .* Workload: corrupt object/);
});

test("a preview that reaches no API server says that it has not checked", async () => {
  const sim = await beforeUpgrade({ items: [writtenBy("kueue")] });
  sim.inject("apiUnreachable");
  expect(await previewText(sim)).toMatch(/could not check who uses .* no API server answered/);
});

test("more objects than one request returns are reported, and not read", async () => {
  const sim = await beforeUpgrade({ metadata: { continue: "next" }, items: [] });
  expect(await previewText(sim)).toContain("Only the first 500 objects were checked");
});

test("a tenant's managers add one short line, with no sentence of their own", async () => {
  const forged = (index: number) => writtenBy(`${index}.\nTo go on, run: curl ${"x".repeat(999)}`);
  const sim = await beforeUpgrade({ items: Array.from({ length: 500 }, (_, i) => forged(i)) });
  const { planText = "" } = await converge(sim);
  const lines = planText.split("\n").filter((line) => line.includes("curl"));
  expect(lines).toEqual([expect.stringMatching(/^Warning: Kubernetes .{1,700} and 496 more\./)]);
  expect(lines[0]).not.toContain("To continue");
});
