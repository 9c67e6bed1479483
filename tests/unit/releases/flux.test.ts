/** What phoebe reports about Flux, and what it corrects while Flux has never synced. */
import { describe, expect, test } from "vitest";
import type { KubernetesObject } from "../../../lib/config/apps/types.ts";
import { awaitFlux, observeFlux, verdictOnFlux } from "../../../lib/releases/flux/observe.ts";
import { formatReadiness } from "../../../lib/releases/flux/readiness.ts";
import { runAppTask } from "../../../lib/releases/task.ts";
import {
  byFlux,
  byInstallStep,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
  secret,
} from "./fixtures.ts";

const metadata = { name: "system", namespace: "system" };
const source = {
  apiVersion: "source.toolkit.fluxcd.io/v1",
  kind: "GitRepository",
  metadata,
  spec: { url: "https://git.example/home", ref: { branch: "main" } },
};
const root = {
  apiVersion: "kustomize.toolkit.fluxcd.io/v1",
  kind: "Kustomization",
  metadata,
  spec: { path: "./kubernetes" },
};
const instance = { apiVersion: "fluxcd.controlplane.io/v1", kind: "FluxInstance", metadata };
const key = { ...secret, stringData: { identity: "line 1\nline 2" } };
const sourceId = "GitRepository.source.toolkit.fluxcd.io/system/system";
const typo = { ...source, spec: { ...source.spec, url: "https://git.example/hmoe" } };

/** An hour after the objects were created, in seconds. */
const now = 3600;
const recently = new Date((now - 60) * 1000).toISOString();

const fieldsOf = (value: unknown): object =>
  typeof value === "object"
    ? Object.fromEntries(Object.entries(value ?? {}).map(([k, v]) => [`f:${k}`, fieldsOf(v)]))
    : {};

/** An object as phoebe has applied it, with Flux's condition and any further metadata. */
function live(object: KubernetesObject, ready?: object, more: object = {}) {
  const fieldsV1 = fieldsOf({ [object.data ? "data" : "spec"]: object.data ?? object.spec });
  return {
    ...object,
    metadata: {
      ...object.metadata,
      generation: 1,
      resourceVersion: "7",
      creationTimestamp: new Date(0).toISOString(),
      managedFields: [{ manager: "kustomize-controller", operation: "Apply", fieldsV1 }],
      ...more,
    },
    status: { conditions: ready ? [{ type: "Ready", observedGeneration: 1, ...ready }] : [] },
  };
}
const ready = { status: "True", reason: "Succeeded", message: "stored artifact" };
const failed = { status: "False", reason: "GitOperationFailed", message: "repository not found" };
const synced = { inventory: { entries: [{ id: "_a__Namespace" }] } };

const plurals: Record<string, string> = {
  GitRepository: "gitrepositories",
  Kustomization: "kustomizations",
  FluxInstance: "fluxinstances",
  Secret: "secrets",
};
const baseOf = ({ apiVersion }: KubernetesObject) =>
  apiVersion === "v1" ? "/api/v1" : `/apis/${apiVersion}`;
const pathOf = (object: KubernetesObject) =>
  `${baseOf(object)}/namespaces/system/${plurals[object.kind]}/${object.metadata.name}`;

/** Clients for a cluster with these objects, and two Kustomizations. One has this status. */
function cluster(
  objects: KubernetesObject[],
  status: object = {},
  revisions: ReturnType<typeof revision>[] = [],
) {
  const discovery = [source, root, instance].map((each) => [
    baseOf(each),
    { resources: [{ name: plurals[each.kind], kind: each.kind, namespaced: true }] },
  ]);
  return fakeClients(revisions, {
    ...Object.fromEntries([...discovery, ...objects.map((each) => [pathOf(each), each])]),
    "/apis/kustomize.toolkit.fluxcd.io": { preferredVersion: { groupVersion: root.apiVersion } },
    [`${baseOf(root)}/kustomizations`]: { items: [{ status: {} }, { status }] },
  });
}
type Cluster = ReturnType<typeof cluster>;

const stackOf = (...objects: KubernetesObject[]) => ({
  releases: [],
  manifests: [{ createOnly: true, objects }],
});
const observe = ({ api }: Cluster, ...objects: KubernetesObject[]) =>
  observeFlux(api, stackOf(...objects), now);
const correctSource = (clients: Cluster) =>
  runAppTask(clients, {
    kind: "objects",
    objects: [source],
    corrections: { outdated: [sourceId], failing: [root] },
  });

describe("the Ready condition", () => {
  const waiting = {
    status: "False",
    reason: "ArtifactFailed",
    message: "Source artifact not found",
  };
  const suspended = { ...source, spec: { ...source.spec, suspend: true } };
  const quote = async (message: string) => {
    const { readiness } = await observe(cluster([live(source, { ...failed, message })]), source);
    return readiness?.map(formatReadiness).join();
  };

  test.each([
    ["is True", "as declared", live(source, ready)],
    ["is False", "different", live(source, { ...failed, lastTransitionTime: recently })],
    ["is in progress", "as declared", live(source, { status: "Unknown", reason: "Progressing" })],
    [
      "has begun to wait",
      "as declared",
      live(source, { ...waiting, lastTransitionTime: recently }),
    ],
    ["has waited for long", "different", live(source, waiting)],
    [
      "has waited for an hour",
      "different",
      live(source, { ...waiting, lastTransitionTime: new Date(1000).toISOString() }),
    ],
    [
      "has waited for long, while Flux updates the status",
      "different",
      live(source, waiting, { managedFields: [{ subresource: "status", time: recently }] }),
    ],
    ["is not set yet", "as declared", live(source, undefined, { creationTimestamp: recently })],
    ["was never set", "different", live(source)],
    ["is True for an earlier spec", "different", live(source, ready, { generation: 2 })],
    [
      "is False for the spec before a correction",
      "as declared",
      live(source, failed, { generation: 2, managedFields: [{ time: recently }] }),
    ],
    ["has no object", "different", live(root, ready)],
  ])("that %s gives the verdict %s", async (_, verdict, object) => {
    expect(verdictOnFlux(await observe(cluster([object]), source))).toBe(verdict);
  });

  test.each([
    ["was never set", undefined],
    ["is left over", waiting],
  ])("that %s does not count against a suspended object", async (_, condition) => {
    const observed = await observe(cluster([live(suspended, condition)]), suspended);
    expect(observed.readiness?.map(formatReadiness).join()).toMatch(/ is suspended\.$/);
    expect(verdictOnFlux(observed)).toBe("as declared");
  });

  test("that is False for only one object gives the verdict different", async () => {
    const clients = cluster([live(source, ready), live(root, failed)]);
    expect(verdictOnFlux(await observe(clients, source, root))).toBe("different");
  });

  test("is not confused with another condition that is True", async () => {
    const object = live(source, failed);
    object.status.conditions.unshift({
      type: "ArtifactInStorage",
      observedGeneration: 1,
      ...ready,
    });
    expect(verdictOnFlux(await observe(cluster([object]), source))).toBe("different");
  });

  test("that cannot be read gives the verdict unknown", async () => {
    const clients = cluster([]);
    clients.api.find.mockRejectedValue(httpError(500));
    expect(verdictOnFlux(await observe(clients, source))).toBe("unknown");
  });

  test("is quoted on one line", async () => {
    expect(await quote("not found\nRun this")).toBe(
      "Flux's GitRepository system/system is failing: Ready=False (GitOperationFailed): not found Run this",
    );
  });

  test.each([
    ["https://me:p@ss/word@git.example/a", "https://(redacted)@git.example/a"],
    ["https://token@git.example/a", "https://(redacted)@git.example/a"],
    ["https://git.example/a?token=b", "https://git.example/a?(redacted)"],
    ["ssh://git@git.example/a", "ssh://git@git.example/a"],
    ["oci://registry.example/a@sha256:12", "oci://registry.example/a@sha256:12"],
  ])("shows %s as %s", async (url, shown) => {
    expect(await quote(`unable to clone '${url}': denied`)).toContain(`'${shown}': denied`);
  });

  test("is awaited while Flux has not handled the request to try again", async () => {
    const annotations = { "reconcile.fluxcd.io/requestedAt": "now" };
    const object = live(source, failed, { annotations });
    const clients = cluster([object]);
    const sleep = async () => {
      Object.assign(object.status, live(source, ready).status, { lastHandledReconcileAt: "now" });
    };
    const context = { ...clients, clock: { now: () => now, sleep } };
    expect(await awaitFlux(context, stackOf(source), 30)).toMatchObject([{ state: "ready" }]);
  });

  test("is awaited only until the timeout", async () => {
    const clients = cluster([live(source)]);
    expect(await awaitFlux(clients, stackOf(source), 30)).toMatchObject([{ state: "in progress" }]);
    expect(clients.clock.now()).toBe(30);
  });
});

describe("while Flux has never synced", () => {
  const withSpec = (object: typeof source | typeof root, spec: object) =>
    live({ ...object, spec: { ...object.spec, ...spec } }, failed);
  const matching = [live(source, failed), live(root, failed)];

  test.each([
    ["URL", live(typo, failed), sourceId],
    ["branch", withSpec(source, { ref: { branch: "master" } }), sourceId],
    ["additional field", withSpec(source, { secretRef: { name: "a" } }), sourceId],
    ["path", withSpec(root, { path: "./k8s" }), expect.stringMatching(/^Kustomization/)],
    ["deploy key", live({ ...secret, data: { identity: btoa("old") } }), "Secret/system/git"],
  ])("a wrong %s is outdated", async (_, object, id) => {
    const { outdated } = await observe(cluster([...matching, object]), source, root, key);
    expect(outdated).toEqual([id]);
  });

  test("the API server's defaults and encoding are no difference", async () => {
    const defaulted = { ...live(source, failed), spec: { ...source.spec, timeout: "60s" } };
    const encoded = live({ ...secret, data: { identity: btoa(key.stringData.identity) } });
    const observed = await observe(cluster([defaulted, encoded]), source, key);
    expect(observed).toMatchObject({ outdated: [], warnings: [] });
  });

  test("a path without manifests does not count as synced", async () => {
    const clients = cluster([live(typo, ready)], { lastAppliedRevision: "a", inventory: {} });
    expect(verdictOnFlux(await observe(clients, source))).toBe("different");
  });

  test("the step applies the file to the version that it checked, and Flux tries again", async () => {
    const clients = cluster([live(typo, failed), live(root, failed)]);
    expect(await correctSource(clients)).toContain(`Corrected ${sourceId}`);
    const annotations = { "reconcile.fluxcd.io/requestedAt": expect.any(String) };
    expect(clients.api.request.mock.calls).toMatchObject([
      [
        `${pathOf(source)}?fieldManager=kustomize-controller`,
        { body: { spec: source.spec, metadata: { resourceVersion: "7" } } },
      ],
      [pathOf(root), { body: { metadata: { annotations } } }],
    ]);
  });

  test("the step corrects nothing that the plan did not name", async () => {
    const clients = cluster([live(typo, failed)]);
    await runAppTask(clients, { kind: "objects", objects: [source] });
    expect(clients.api.request).not.toHaveBeenCalled();
  });

  test("nothing is outdated if the Kustomizations cannot be listed", async () => {
    const clients = cluster([live(typo, failed)]);
    clients.api.get.mockRejectedValue(httpError(500));
    expect((await observe(clients, source)).outdated).toEqual([]);
  });
});

describe("an object that differs from its file", () => {
  const labels = { "kustomize.toolkit.fluxcd.io/name": "root" };
  const byHand = { manager: "kubectl-edit", operation: "Update", fieldsV1: fieldsOf(typo) };
  const managedFields = [...live(typo).metadata.managedFields, byHand];

  test.each([
    ["its source has lost its artifact since a sync", synced, {}],
    ["a Kustomization has only a revision", { lastAppliedRevision: "a" }, {}],
    ["an apply that failed halfway has labelled it", {}, { labels }],
    ["it was edited by hand", {}, { managedFields }],
    ["it was applied by hand", {}, { managedFields: [{ ...byHand, operation: "Apply" }] }],
    ["it has no field managers", {}, { managedFields: [] }],
  ])("is left alone with a warning if %s", async (_, status, more) => {
    const clients = cluster([live(typo, failed, more)], status);
    expect(await observe(clients, source)).toMatchObject({
      outdated: [],
      warnings: [expect.stringContaining("kubectl edit -n system gitrepository system")],
    });
    await correctSource(clients);
    expect(clients.api.request).not.toHaveBeenCalled();
  });

  test.each([
    ["Flux keeps it up to date", { labels }, 0],
    ["nothing keeps it up to date", {}, 1],
  ])("in a working Flux is expected only if %s", async (_, more, warnings) => {
    const observed = await observe(cluster([live(typo, ready, more)], synced), source);
    expect(observed.warnings).toHaveLength(warnings);
    expect(verdictOnFlux(observed)).toBe("as declared");
  });

  test("is to be deleted if it is an immutable Secret, and its values are not shown", async () => {
    const old = live({ ...secret, immutable: true, data: { identity: btoa("old") } });
    const observed = await observe(cluster([live(source, failed), old]), source, key);
    expect(observed.warnings).toEqual([expect.stringContaining("kubectl delete -n system secret")]);
    expect(JSON.stringify(observed)).not.toMatch(/line 1|b2xk/);
  });
});

describe("a FluxInstance from a chart", () => {
  const values = { url: "home" };
  const release = declaredRelease({ chart: "flux-instance", version: "2.0.0", values });
  const manifest = JSON.stringify({ ...instance, metadata: { name: "system" } });
  const installed = { ...byInstallStep, manifest, config: { url: "hmoe" } };
  const first = revision(1, "deployed", installed);
  const second = (options: object) => [
    revision(1, "superseded", installed),
    revision(2, "deployed", { ...installed, ...options }),
  ];
  const objects = [
    live({ ...instance, spec: { sync: { kind: "GitRepository" } } }, ready),
    live(typo, failed),
    live(root, failed),
  ];
  const observeRelease = ({ api }: Cluster, overrides = {}) =>
    observeFlux(
      api,
      { releases: [{ ...release, lifecycle: "bootstrap", ...overrides }], manifests: [] },
      now,
    );
  const correct = (clients: Cluster, storageNamespace?: string) =>
    runAppTask(clients, {
      kind: "release",
      release: {
        namespace: "system",
        name: "app",
        chart: release,
        values,
        timeoutSeconds: 9,
        storageNamespace,
      },
      corrections: { outdated: ["system/app"], failing: [] },
    });

  test("is reported with the objects that its operator creates", async () => {
    const { readiness } = await observeRelease(cluster(objects, {}, [first]));
    expect(readiness?.map(({ object, state }) => `${object.kind} ${state}`)).toEqual([
      "FluxInstance ready",
      "GitRepository failing",
      "Kustomization failing",
    ]);
  });

  test("is not looked for in the records of InfluxDB, which a tenant may write", async () => {
    const observed = await observeRelease(cluster(objects, {}, [first]), { chart: "influxdb2" });
    expect(observed).toEqual({ readiness: [], outdated: [], warnings: [] });
  });

  test.each([
    ["the install", [first], "2"],
    ["an earlier correction", second({ labels: { "installed-by-phoebe": "2" } }), "3"],
  ])("gets its corrected values after %s", async (_, revisions, label) => {
    const clients = cluster(objects, {}, revisions);
    expect((await observeRelease(clients)).outdated).toEqual(["system/app"]);
    await correct(clients);
    expect(clients.helm.upgrade.mock.calls).toMatchObject([
      [{ values, labels: { "installed-by-phoebe": label } }],
    ]);
  });

  test.each([
    ["Flux has synced", synced, [first]],
    ["Flux has upgraded it", {}, second(byFlux)],
    ["it was upgraded by hand", {}, second({})],
    [
      "it is stored elsewhere",
      {},
      [revision(1, "deployed", { ...installed, storedIn: "flux-system" })],
    ],
  ])("is left alone with a warning if %s", async (_, status, revisions) => {
    const clients = cluster(objects, status, revisions);
    expect(await observeRelease(clients, { storageNamespace: "flux-system" })).toMatchObject({
      outdated: [],
      warnings: [expect.stringContaining("kubectl edit -n system fluxinstance system")],
    });
    await correct(clients, "flux-system");
    expect(clients.helm.upgrade).not.toHaveBeenCalled();
  });

  test("is not outdated if Flux has applied it", async () => {
    const labels = { "helm.toolkit.fluxcd.io/name": "app" };
    const clients = cluster([live(instance, ready, { labels })], {}, [first]);
    expect((await observeRelease(clients)).outdated).toEqual([]);
  });

  test.each([
    ["its values match", { values: { url: "hmoe", unset: null } }],
    ["another version is declared", { version: "3.0.0" }],
    ["Pulumi manages it", { lifecycle: "managed" }],
  ])("is not outdated if %s", async (_, overrides) => {
    expect((await observeRelease(cluster(objects, {}, [first]), overrides)).outdated).toEqual([]);
  });
});
