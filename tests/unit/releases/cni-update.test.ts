/** The pace of a CNI's update, from a chart, a plain object and an inline manifest. */
import { describe, expect, test, vi } from "vitest";
import type { KubernetesObject } from "../../../lib/config/apps/types.ts";
import type { AppsApi } from "../../../lib/releases/api.ts";
import { checkInlineCni, checkManagedCni } from "../../../lib/releases/cni-objects.ts";
import { assertUpgradePasses } from "../../../lib/releases/plan.ts";
import { findHastyCniUpdates } from "../../../lib/rollout/gates/cni-update.ts";
import { baselineFormat } from "../../../lib/rollout/model/baseline.ts";
import { flattenStrings } from "../../../lib/util/lines.ts";
import { toStored } from "../../../lib/util/stored.ts";
import { baselineOf } from "../rollout/health/apps.ts";
import { byProvider, declaredRelease, fakeClients, revision } from "./fixtures.ts";

const rolling = (rollingUpdate: object) => ({ type: "RollingUpdate", rollingUpdate });
const two = rolling({ maxUnavailable: 2 });

function agent(tag: number, updateStrategy?: object, name = "agent"): KubernetesObject {
  const volumes = [{ hostPath: { path: "/etc/cni/net.d" } }, { configMap: { name: "settings" } }];
  const template = { spec: { containers: [{ image: `cni:${tag}`, args: ["a\nb"] }], volumes } };
  const metadata = { name, namespace: "system", uid: "uid" };
  return { apiVersion: "apps/v1", kind: "DaemonSet", metadata, spec: { template, updateStrategy } };
}

interface Setup {
  readonly live?: KubernetesObject;
  readonly members?: number;
  readonly workers?: number;
  readonly ready?: string;
  readonly updated?: number;
  /** What an unfinished rollout has changed. */
  readonly changed?: string;
}

/** The answers of a cluster whose CNI has had the tags 0 and 1. */
function answersOf(setup: Setup = {}): Record<string, object> {
  const { live = agent(1, two), members = 3, workers = 0, ready = "True" } = setup;
  const names = Array.from({ length: members + workers }, (_, index) => `n${index}`);
  const labels = { "node-role.kubernetes.io/control-plane": "" };
  const owner = { kind: "DaemonSet", name: live.metadata.name, uid: "uid", controller: true };
  const metadata = { namespace: "system", ownerReferences: [owner] };
  const status = {
    desiredNumberScheduled: names.length,
    updatedNumberScheduled: setup.updated ?? names.length,
  };
  const apps = "/apis/apps/v1/namespaces/system";
  return {
    "/apis/apps": { versions: [{ groupVersion: "apps/v1" }] },
    "/apis/apps/v1": { resources: [{ name: "daemonsets", kind: "DaemonSet", namespaced: true }] },
    [`${apps}/daemonsets`]: { items: [{ ...live, status }] },
    [`${apps}/daemonsets/agent`]: live,
    [`${apps}/controllerrevisions`]: {
      items: [0, 1].map((tag) => ({ metadata, data: agent(tag) })),
    },
    "/api/v1/nodes": {
      items: names.map((name, index) => ({
        metadata: { name, ...(index < members && { labels }) },
      })),
    },
    "/api/v1/namespaces/system/pods": {
      items: names.map((nodeName) => ({
        metadata,
        spec: { nodeName },
        status: { conditions: [{ type: "Ready", status: ready }] },
      })),
    },
    ...(setup.changed && {
      "/api/v1/namespaces/kube-system/configmaps/phoebe-baseline": baselineAfter(setup.changed),
    }),
  };
}

function baselineAfter(name: string) {
  const baseline = { ...baselineOf(), releases: [{ name, templates: [] }] };
  const stored = JSON.stringify(toStored(baselineFormat, baseline));
  return { metadata: {}, data: { "baseline.json": stored } };
}

function apiOf(setup?: Setup) {
  const answers = answersOf(setup);
  const read = async (path: string, options?: { verbatim?: boolean }) =>
    options?.verbatim ? answers[path] : flattenStrings(answers[path]);
  return { get: read, find: read, request: vi.fn(async (_path, { body }) => body) } as AppsApi;
}

/** Returns the advice for an update, or "" if it passes. By default, the live object is as applied. */
async function adviceFor(object: KubernetesObject, setup: Setup = {}, before = setup.live) {
  const update = { object, before: before ?? agent(1, two) };
  const [finding] = await findHastyCniUpdates(apiOf(setup), [update], "values.yaml");
  return /\w+ to \d+/.exec(JSON.stringify(finding?.remedies ?? ""))?.[0] ?? "";
}

test.each<[object | undefined, Setup, string]>([
  [undefined, {}, ""],
  [rolling({ maxUnavailable: 1 }), {}, ""],
  [two, {}, "maxUnavailable to 1"],
  [two, { members: 1, workers: 5 }, ""],
  [two, { members: 2 }, "maxUnavailable to 1"],
  [rolling({ maxUnavailable: 1 }), { members: 2 }, ""],
  [two, { members: 4 }, "maxUnavailable to 1"],
  [two, { members: 5 }, ""],
  [rolling({ maxUnavailable: 3 }), { members: 5 }, "maxUnavailable to 2"],
  [rolling({ maxUnavailable: "33%" }), {}, ""],
  [rolling({ maxUnavailable: "34%" }), {}, "maxUnavailable to 1"],
  [rolling({ maxUnavailable: "10%" }), { workers: 7 }, ""],
  [rolling({ maxUnavailable: "10%" }), { workers: 8 }, "maxUnavailable to 1"],
  [rolling({ maxUnavailable: 0, maxSurge: 1 }), {}, ""],
  [rolling({ maxUnavailable: 0, maxSurge: "100%" }), {}, "maxSurge to 1"],
  [rolling({ maxUnavailable: 2, maxSurge: "0%" }), {}, "maxUnavailable to 1"],
  [{ type: "OnDelete", rollingUpdate: { maxUnavailable: 2 } }, {}, ""],
  [two, { ready: "False" }, ""],
])("a new image with the strategy %j in the cluster %j: %j", async (strategy, setup, advice) => {
  expect(await adviceFor(agent(2, strategy), setup)).toBe(advice);
});

describe("an update passes", () => {
  test("if it replaces no pod", async () => {
    expect(await adviceFor(agent(1, rolling({ maxUnavailable: 3 })))).toBe("");
  });

  test("if it is the first installation", async () => {
    expect(await adviceFor(agent(2, two, "new"))).toBe("");
  });

  test("of a plugin that provides no pod network", async () => {
    expect(await adviceFor(agent(2, two, "multus"), { live: agent(1, two, "multus") })).toBe("");
  });

  test("if it goes back, but only during its own unfinished rollout", async () => {
    const changed = "DaemonSet.apps/system/agent";
    expect(await adviceFor(agent(0, two), { changed })).toBe("");
    expect(await adviceFor(agent(0, two), { changed: "system/other" })).not.toBe("");
    expect(await adviceFor(agent(0, two))).not.toBe("");
    expect(await adviceFor(agent(2, two), { changed })).not.toBe("");
  });
});

describe("an update is refused", () => {
  test("if it releases the pods that OnDelete has held back", async () => {
    const live = agent(1, { type: "OnDelete" });
    expect(await adviceFor(agent(1, two), { live, updated: 0 })).not.toBe("");
    expect(await adviceFor(agent(1, two), { live })).toBe("");
  });

  test("if it undoes a manual change of the image", async () => {
    expect(await adviceFor(agent(1, two), { live: agent(5, two) }, agent(1, two))).not.toBe("");
  });

  test("if it keeps a value that was raised by hand, as on Talos's Flannel", async () => {
    expect(await adviceFor(agent(2, {}), {}, agent(1, {}))).not.toBe("");
    const live = agent(1, rolling({ maxUnavailable: 1, maxSurge: 0 }));
    expect(await adviceFor(agent(2, {}), { live }, agent(1, {}))).toBe("");
  });
});

test("a chart is checked before Helm upgrades it, unless the stack file overrides that", async () => {
  const manifest = JSON.stringify(agent(1, two));
  const answers = { ...answersOf(), "/version": {}, "/apis": { groups: [] } };
  const clients = fakeClients([revision(1, "deployed", { ...byProvider, manifest })], answers);
  clients.helm.dryRun.mockResolvedValue(JSON.stringify(agent(2, two)));
  const upgrade = (...allow: string[]) => assertUpgradePasses(clients, declaredRelease(), allow);
  await expect(upgrade()).rejects.toThrow("[cni-at-once]");
  await upgrade("check/cni-at-once/system/agent");
});

test("the check before a chart's upgrade counts the members that etcd has lost", async () => {
  const manifest = JSON.stringify(agent(1, two));
  const answers = { ...answersOf({ members: 5 }), "/version": {}, "/apis": { groups: [] } };
  const clients = fakeClients([revision(1, "deployed", { ...byProvider, manifest })], answers);
  clients.helm.dryRun.mockResolvedValue(JSON.stringify(agent(2, two)));
  const upgrade = (...lost: string[]) =>
    assertUpgradePasses(clients, declaredRelease(), [], [], async () => lost);
  await upgrade();
  await expect(upgrade("n4")).rejects.toThrow("not known to be healthy: n4");
});

test("a plain object is judged by its dry run", async () => {
  expect(await checkManagedCni(apiOf(), [agent(1, two)])).toEqual([]);
  expect(await checkManagedCni(apiOf(), [agent(2, two)])).toMatchObject([{ check: "cni-at-once" }]);
});

describe("an inline manifest", () => {
  const configWith = (daemonSet: object, setting: string, other = "") => {
    const configMap = (name: string, value: string) => ({
      apiVersion: "v1",
      kind: "ConfigMap",
      metadata: { name, namespace: "system" },
      data: { value },
    });
    const objects = [daemonSet, configMap("settings", setting), configMap("other", other)];
    const contents = objects.map((each) => JSON.stringify(each)).join("\n---\n");
    const cluster = { inlineManifests: [{ name: "cni", contents }] };
    return JSON.stringify({ version: "v1alpha1", machine: {}, cluster });
  };

  test.each([
    ["its image", configWith(agent(2, two), "a"), 1],
    ["the ConfigMap that its pods read", configWith(agent(1, two), "b"), 1],
    ["another ConfigMap", configWith(agent(1, two), "a", "edited"), 0],
    ["its image and its pace", configWith(agent(2, rolling({ maxUnavailable: 1 })), "a"), 0],
  ])("with an edit of %s", async (_, declared, refusals) => {
    const findings = await checkInlineCni(apiOf(), configWith(agent(1, two), "a"), declared);
    expect(findings).toHaveLength(refusals);
  });
});
