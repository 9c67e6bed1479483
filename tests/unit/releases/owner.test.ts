/** A release's owner and state come from its running objects, whose labels name a HelmRelease. */
import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../lib/clients/kubernetes/client.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { isSettled, readReleaseStatus } from "../../../lib/releases/status.ts";
import { byFlux, byProvider, declaredRelease, revision } from "./fixtures.ts";

interface Stored {
  readonly kind?: string;
  readonly metadata: { name: string; namespace: string; labels?: Record<string, string> };
}

/** An API server that has these objects. One without a kind is a Secret. */
function apiWith(objects: readonly Stored[]) {
  const pluralOf = (kind = "Secret") => `${kind.toLowerCase()}s`;
  const find = async (url: string) => {
    const { pathname, searchParams } = new URL(url, "http://api.invalid");
    const [, namespace, plural, name] =
      /\/v\d(?:\/namespaces\/([^/]+))?(?:\/([^/]+))?(?:\/([^/]+))?$/.exec(pathname) ?? [];
    const kinds = ["Deployment", "ConfigMap"];
    if (!plural)
      return { resources: kinds.map((kind) => ({ kind, name: pluralOf(kind), namespaced: true })) };
    const release = /name=(.*)/.exec(searchParams.get("labelSelector") ?? "")?.[1];
    const items = objects
      .filter(({ kind }) => pluralOf(kind) === plural)
      .filter(({ metadata }) => !namespace || metadata.namespace === namespace)
      .filter(({ metadata }) => !release || metadata.labels?.name === release);
    return name ? items.find(({ metadata }) => metadata.name === name) : { metadata: {}, items };
  };
  return { find, get: find } as unknown as KubernetesClient;
}

const inSystem = { name: "app", namespace: "system" };
const deployment = {
  apiVersion: "apps/v1",
  kind: "Deployment",
  metadata: inSystem,
  spec: { replicas: 0, template: {} },
};
const configMap = { apiVersion: "v1", kind: "ConfigMap", metadata: inSystem };
const manifestOf = (...objects: object[]) =>
  objects.map((it) => JSON.stringify(it)).join("\n---\n");
const manifest = manifestOf(deployment);

/** An object of the release. Flux has applied it from the HelmRelease `app` in `origin`, if any. */
function running(origin?: string, release = "app", object: Stored = deployment) {
  const labels: Record<string, string> = origin
    ? { "helm.toolkit.fluxcd.io/name": "app", "helm.toolkit.fluxcd.io/namespace": origin }
    : {};
  const annotations = { "meta.helm.sh/release-name": release };
  return { ...object, metadata: { ...object.metadata, labels, annotations } };
}

const helmRelease = (namespace: string, spec: object = {}, ready: object = { status: "True" }) => ({
  kind: "HelmRelease",
  metadata: { name: "app", namespace },
  spec: { targetNamespace: "system", releaseName: "app", ...spec },
  status: { conditions: [{ type: "Ready", ...ready }] },
});

const ofPhoebe = revision(1, "deployed", { ...byProvider, manifest, version: "1.0.0" });
const ofFlux = (storedIn: string, name = "app", objects = manifest) =>
  revision(4, "deployed", { ...byFlux, labels: { name }, storedIn, manifest: objects });
const createdAt = (creationTimestamp: string, secret: Stored) => ({
  ...secret,
  metadata: { ...secret.metadata, creationTimestamp },
});

/** Returns what the plan and the status say. Flux's revisions have the version 2.0.0. */
async function look(objects: readonly Stored[], declared: Partial<Release> = {}) {
  const [api, release] = [apiWith(objects), declaredRelease(declared)];
  const scope = { peers: [], kubeNodes: [], allow: [], unverified: [], now: 0 };
  const { releases, ...said } = await observeApps(api, { releases: [release], manifests: [] });
  const status = await readReleaseStatus(api, release, scope);
  return { observed: releases.get("system/app"), status, ...said };
}

describe("a managed release", () => {
  const takeovers = {
    "its own namespace": [ofFlux("system"), running("system"), helmRelease("system")],
    "its own namespace, before a suspension": [
      ofFlux("system"),
      running("system"),
      helmRelease("system", { suspend: true }),
    ],
    "its HelmRelease's namespace": [ofFlux("infra"), running("infra"), helmRelease("infra")],
    "a storageNamespace": [
      ofFlux("records"),
      running("infra"),
      helmRelease("infra", { storageNamespace: "records" }),
    ],
    "another name": [
      ofFlux("infra", "system-app"),
      running("infra", "system-app"),
      helmRelease("infra", { releaseName: undefined }),
    ],
    "the namespace of a deleted HelmRelease": [ofFlux("infra"), running("infra")],
    "the namespace of a suspended HelmRelease": [
      ofFlux("infra"),
      running("infra"),
      helmRelease("infra", { suspend: true }),
    ],
  };

  describe.each(Object.entries(takeovers))("that Flux has recorded under %s", (_, objects) => {
    test("is not downgraded by a bump of its old version", async () => {
      expect(await look([...objects, ofPhoebe], { version: "1.0.1" })).toMatchObject({
        observed: { isHeld: true },
        refusals: [{ severity: "blocker", message: expect.stringMatching(/Flux.*2\.0\.0/) }],
      });
    });

    test("is left alone while its files are unchanged, and shows what runs", async () => {
      expect(await look([...objects, ofPhoebe])).toMatchObject({
        observed: { isHeld: true },
        refusals: [],
        warnings: [expect.stringContaining("lifecycle: bootstrap")],
        status: { version: "2.0.0", state: "different" },
      });
    });
  });

  test("without workloads is recognized as Flux's by another object", async () => {
    const objects = manifestOf(configMap);
    const own = revision(1, "deployed", { ...byProvider, manifest: objects, version: "1.0.0" });
    const cluster = [own, ofFlux("infra", "app", objects), running("infra", "app", configMap)];
    expect((await look(cluster, { version: "1.0.1" })).observed).toMatchObject({ isHeld: true });
  });

  test.each([false, true])("is not installed over Flux's (paused: %s)", async (paused) => {
    const { refusals } = await look(takeovers["its HelmRelease's namespace"], { paused });
    expect(refusals).toMatchObject([{ severity: "refusal", check: "helm-storage" }]);
  });

  const namesake = running("infra");
  Object.assign(namesake.metadata, { name: "other" });
  Object.assign(namesake.metadata.annotations, { "meta.helm.sh/release-namespace": "infra" });
  const suspended = takeovers["the namespace of a suspended HelmRelease"];
  test.each<[string, Stored[], string]>([
    ["nobody else has touched", [ofPhoebe, running()], "1.0.1"],
    [
      "only a tenant's HelmRelease claims",
      [ofPhoebe, running(), helmRelease("tenant"), ofFlux("tenant")],
      "1.0.1",
    ],
    [
      "has the name of another namespace's release",
      [ofPhoebe, running(), namesake, helmRelease("infra", { targetNamespace: "infra" })],
      "1.0.1",
    ],
    ["is being taken back with the running version", [ofPhoebe, ...suspended], "2.0.0"],
    [
      "was taken back, and has kept Flux's labels",
      [
        createdAt("2027-01-02T00:00:00Z", ofPhoebe),
        createdAt("2027-01-01T00:00:00Z", ofFlux("infra")),
        ...suspended.slice(1),
      ],
      "1.0.1",
    ],
  ])("that %s is upgraded", async (_, objects, version) => {
    expect(await look(objects, { version })).toMatchObject({
      observed: { replaces: 1 },
      refusals: [],
      warnings: [],
    });
  });
});

describe("a bootstrap release", () => {
  const bootstrap = { lifecycle: "bootstrap" } as const;
  const failed = { status: "False", reason: "UpgradeFailed", message: "timed out" };
  const applied = [ofPhoebe, ofFlux("infra"), running("infra")];

  test("has the version that Flux runs, and not that of phoebe's old record", async () => {
    const { status } = await look([...applied, helmRelease("infra")], bootstrap);
    expect(status).toMatchObject({ version: "2.0.0", state: "ready", problems: [] });
  });

  test.each<[string, string, Stored[], string]>([
    [
      "suspended",
      "is suspended",
      [...applied, helmRelease("infra", { suspend: true })],
      "infra/app",
    ],
    ["failed", "has failed", [...applied, helmRelease("infra", {}, failed)], "timed out"],
    [
      "failed",
      "cannot take it over",
      [ofPhoebe, running(), helmRelease("system", {}, failed)],
      "timed out",
    ],
    [
      "incomplete",
      "has lost its only Deployment",
      [ofFlux("system"), helmRelease("system")],
      "flux reconcile",
    ],
    [
      "incomplete",
      "has lost a ConfigMap",
      [
        ofFlux("infra", "app", manifestOf(deployment, configMap)),
        running("infra"),
        helmRelease("infra"),
      ],
      "ConfigMap app",
    ],
  ])("is %s if its HelmRelease %s", async (state, _, objects, problem) => {
    const { status } = await look(objects, bootstrap);
    expect(status).toMatchObject({ state, problems: [expect.stringContaining(problem)] });
    expect(isSettled(status)).toBe(false);
  });

  test("needs its suspended HelmRelease resumed to get a lost object back", async () => {
    const objects = [ofFlux("system"), helmRelease("system", { suspend: true })];
    const { status } = await look(objects, bootstrap);
    expect(status.problems.at(-1)).toContain("resume it, and run: flux reconcile");
  });

  test("may lose an object other than a workload to a tool that writes no revisions", async () => {
    const record = revision(1, "deployed", { manifest: manifestOf(deployment, configMap) });
    expect((await look([record, running()], bootstrap)).status.state).toBe("ready");
    expect((await look([record], bootstrap)).status.state).toBe("incomplete");
  });

  test("is not installed over Flux's running objects if Helm's records are lost", async () => {
    const { observed } = await look([running("infra"), helmRelease("infra")], bootstrap);
    expect(observed).toMatchObject({ needsInstall: false });
  });
});
