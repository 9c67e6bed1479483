import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../lib/clients/kubernetes/client.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { readReleaseStatus } from "../../../lib/releases/status.ts";
import {
  byProvider,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
  secret,
} from "./fixtures.ts";

const workloads = "/apis/apps/v1";

/** A cluster with these revisions. Its other lists are empty, unless `lists` has their items. */
function clusterWith(
  revisions: ReturnType<typeof revision>[],
  lists: Record<string, object[]> = {},
) {
  const { api } = fakeClients();
  api.get.mockImplementation(async (path) => ({
    metadata: {},
    items: path.includes("/secrets") ? revisions : (lists[path.replace(/\?.*/, "")] ?? []),
  }));
  return api as typeof api & KubernetesClient;
}

const statusIn = (api: KubernetesClient | undefined, declared: Partial<Release> = {}) =>
  readReleaseStatus(api, declaredRelease({ version: "2.0.0", ...declared }), {
    peers: [],
    kubeNodes: [],
    allow: [],
    unverified: [],
    now: 0,
  });
const deployed = revision(1, "deployed", byProvider);

test("a release that matches its files is ready", async () => {
  expect(await statusIn(clusterWith([deployed]))).toEqual({
    name: "system/app",
    lifecycle: "managed",
    version: "2.0.0",
    state: "ready",
    problems: [],
  });
});

test.each([
  ["was uninstalled", "missing", []],
  ["failed to install", "failed", [revision(1, "failed", byProvider)]],
  ["failed to upgrade", "failed", [deployed, revision(2, "failed", byProvider)]],
  ["is being upgraded", "not ready", [deployed, revision(2, "pending-upgrade", byProvider)]],
  ["was rolled back", "different", [revision(3, "deployed", { config: { key: "hunter2" } })]],
])("a release that %s is %s", async (_, state, revisions) => {
  const status = await statusIn(clusterWith(revisions));
  expect(status.state).toBe(state);
  expect(JSON.stringify(status)).not.toContain("hunter2");
});

test("Flux may give a bootstrap release another version", async () => {
  const status = await statusIn(clusterWith([deployed]), {
    version: "1.0.0",
    lifecycle: "bootstrap",
  });
  expect(status).toMatchObject({ state: "ready", version: "2.0.0" });
});

test("a deleted object is named, with the command that restores it", async () => {
  const manifest = JSON.stringify(secret);
  const status = await statusIn(
    clusterWith([revision(4, "deployed", { ...byProvider, manifest })]),
  );
  expect(status.state).toBe("incomplete");
  expect(status.problems.join()).toMatch(/Secret git.*helm rollback -n system app 4$/);
});

test("a field that was edited by hand is named, without its value", async () => {
  const stored = { ...secret, metadata: { ...secret.metadata, labels: { tier: "a" } } };
  const fieldsV1 = { "f:metadata": { "f:labels": { "f:tier": {} } } };
  const managedFields = [{ manager: "kubectl-label", fieldsV1 }];
  const live = {
    ...secret,
    metadata: { ...secret.metadata, labels: { tier: "hunter2" }, managedFields },
  };
  const api = clusterWith([revision(4, "deployed", { manifest: JSON.stringify(stored) })]);
  api.find.mockImplementation(
    fakeClients([], { "/api/v1/namespaces/system/secrets/git": live }).api.find,
  );
  api.request.mockResolvedValue(stored);
  const status = await statusIn(api);
  expect(status.state).toBe("different");
  expect(status.problems.join()).toContain("Secret git was edited by hand (metadata.labels.tier)");
  expect(JSON.stringify(status)).not.toContain("hunter2");
  expect(await statusIn(api, { paused: true })).toMatchObject({
    state: "paused",
    problems: [expect.stringMatching(/edited by hand.*while it is paused/)],
  });
});

test("a release whose Deployment has no pods is not ready", async () => {
  const annotations = { "meta.helm.sh/release-name": "app" };
  const deployment = {
    metadata: { name: "dns", namespace: "system", generation: 1, annotations },
    spec: { replicas: 2, template: {} },
    status: { observedGeneration: 1 },
  };
  const status = await statusIn(
    clusterWith([deployed], { [`${workloads}/deployments`]: [deployment] }),
  );
  expect(status.state).toBe("not ready");
  expect(status.problems.join()).toContain("dns");
});

test.each([
  ["counts if the chart has rendered it", "exporter", "not ready"],
  ["does not count if only its annotations claim it", "lookalike", "ready"],
])("a Deployment in another namespace %s", async (_, name, state) => {
  const metadata = { name: "exporter", namespace: "monitoring" };
  const manifest = JSON.stringify({ apiVersion: "apps/v1", kind: "Deployment", metadata });
  const annotations = {
    "meta.helm.sh/release-name": "app",
    "meta.helm.sh/release-namespace": "system",
  };
  const deployment = {
    metadata: { ...metadata, name, annotations },
    spec: { replicas: 1, template: {} },
  };
  const api = clusterWith([revision(1, "deployed", { ...byProvider, manifest })], {
    [`${workloads}/deployments`]: [deployment],
  });
  const answers = {
    [workloads]: { resources: [{ name: "deployments", kind: "Deployment", namespaced: true }] },
    [`${workloads}/namespaces/monitoring/deployments/exporter`]: { metadata },
  };
  api.find.mockImplementation(fakeClients([], answers).api.find);
  expect((await statusIn(api, { lifecycle: "bootstrap" })).state).toBe(state);
});

test("the state is unknown without an answer from the Kubernetes API", async () => {
  const api = clusterWith([deployed]);
  api.get.mockRejectedValue(httpError(500));
  expect((await statusIn(api)).state).toBe("unknown");
  expect((await statusIn(undefined)).state).toBe("unknown");
});

test("the state is unknown if only Helm can parse the release's objects", async () => {
  const api = clusterWith([revision(1, "deployed", { manifest: 'data:\n  a: "x\n  y"' })]);
  expect((await statusIn(api)).state).toBe("unknown");
});
