/**
 * `fakeClients` takes the Helm revisions of the release system/app, and API responses by path.
 * phoebe lists the release's CRDs in a ConfigMap, so that it can check them without the chart.
 */
import { expect, test } from "vitest";
import { createCrds, needsCrds, upgradeCrds } from "../../../lib/releases/crds.ts";
import { byFlux, declaredRelease, fakeClients, revision } from "./fixtures.ts";

const group = "/apis/apiextensions.k8s.io/v1";
const kind = "CustomResourceDefinition";
const pathOf = (name: string) => `${group}/customresourcedefinitions/${name}`;
const crd = (name: string) =>
  `{ apiVersion: apiextensions.k8s.io/v1, kind: ${kind}, metadata: { name: ${name} } }`;
const rendered = `---
# Source: app/charts/crds/crds/two.yaml
${crd("a")}
---
${crd("b")}
---
# Source: app/templates/crds/c.yaml
${crd("c")}
---
# Source: app/templates/notes.yaml
{ kind: ConfigMap, metadata: { name: notes }, data: { about: ${kind} } }
`;
const release = { ...declaredRelease(), chart: declaredRelease(), timeoutSeconds: 9 };

/** A cluster in which only the CRD "a" exists at first. */
function setUp(establishedStatus = "True") {
  const established = {
    status: { conditions: [{ type: "Established", status: establishedStatus }] },
  };
  const context = fakeClients([], {
    "/apis": { groups: [] },
    ...Object.fromEntries(["a", "b", "c"].map((name) => [pathOf(name), established])),
  });
  const existing: Record<string, object> = {
    [group]: { resources: [{ name: "customresourcedefinitions", kind }] },
    [pathOf("a")]: { metadata: { name: "a" }, spec: { versions: [] } },
  };
  context.api.find.mockImplementation(async (path) => existing[path]);
  context.helm.hasCrdFiles.mockResolvedValue(true);
  context.helm.renderChart.mockResolvedValue(rendered);
  return {
    context,
    requestBodies: () => context.api.request.mock.calls.map(([, { body }]) => body),
  };
}

test("missing CRDs are created, those from templates with Helm's ownership", async () => {
  const { context, requestBodies } = setUp();
  await createCrds(context, release);
  expect(requestBodies()).toMatchObject([
    { metadata: { name: "b" } },
    { metadata: { name: "c", annotations: { "meta.helm.sh/release-name": "app" } } },
    { kind: "ConfigMap", data: { a: "", b: "", c: "" } },
  ]);
});

test("an upgrade applies crds/, and leaves templates to Helm", async () => {
  const { context, requestBodies } = setUp();
  await upgradeCrds(context, declaredRelease());
  expect(requestBodies().map(({ metadata }) => metadata.name)).toEqual(["a", "b"]);
});

test("the chart is rendered with the cluster's version and APIs", async () => {
  const context = fakeClients([], {
    "/version": { gitVersion: "v1.37.3" },
    "/apis": { groups: [{ versions: [{ groupVersion: "example.com/v1" }] }] },
    "/apis/example.com/v1": { resources: [{ kind: "Pool" }] },
  });
  context.helm.renderChart.mockResolvedValue("");
  await createCrds(context, release);
  expect(context.helm.renderChart.mock.lastCall?.[0]).toMatchObject({
    kubernetesVersion: "v1.37.3",
    apiVersions: ["example.com/v1", "example.com/v1/Pool"],
  });
});

test("an upgrade fails if a CRD is never established", async () => {
  const { context } = setUp("False");
  await expect(upgradeCrds(context, declaredRelease())).rejects.toThrow("not established");
});

test("once Flux runs the release, its chart is not downloaded", async () => {
  const context = fakeClients([revision(1, "deployed", byFlux)]);
  await createCrds(context, release);
  expect(context.fetchChart).not.toHaveBeenCalled();
});

test("a deleted CRD is noticed without the chart", async () => {
  const inventory = { "/api/v1/namespaces/system/configmaps/phoebe-crds-app": { data: { a: "" } } };
  const complete = { ...inventory, [pathOf("a")]: {} };
  expect(await needsCrds(fakeClients([], inventory).api, release)).toBe(true);
  expect(await needsCrds(fakeClients([], complete).api, release)).toBe(false);
});

/** An upgrade from a CRD with `size` and `zone` to one with only `size`. One object has `disk`. */
function setUpFieldRemoval(disk: object, metadata: object = {}) {
  const define = (properties: object) => {
    const openAPIV3Schema = { properties: { disks: { items: { properties } } } };
    const versions = [{ name: "v1", served: true, storage: true, schema: { openAPIV3Schema } }];
    const spec = { group: "example.com", names: { plural: "pools" }, versions };
    return { kind, metadata: { name: "a", ...metadata }, spec };
  };
  const status = { conditions: [{ type: "Established", status: "True" }] };
  const context = fakeClients([], {
    "/apis": { groups: [] },
    "/apis/example.com/v1/pools": {
      items: [{ metadata: { name: "fast" }, disks: [disk], status }],
    },
    [pathOf("a")]: { ...define({ size: {}, zone: {} }), status },
  });
  context.helm.hasCrdFiles.mockResolvedValue(true);
  context.helm.renderChart.mockResolvedValue(
    `# Source: app/crds/a.yaml\n${JSON.stringify(define({ size: {} }))}`,
  );
  return context;
}

test("an upgrade that would prune a field in use is refused", async () => {
  const context = setUpFieldRemoval({ size: 1, zone: "east" });
  await expect(upgradeCrds(context, declaredRelease())).rejects.toThrow(
    /^\[pruned-fields].*a: .disks\[].zone \(fast\)/s,
  );
  expect(context.api.request).not.toHaveBeenCalled();
});

test("the key of a pruned field cannot add a line to the refusal", async () => {
  const context = setUpFieldRemoval({ "a\nRun this": 1 });
  await expect(upgradeCrds(context, declaredRelease())).rejects.toThrow('."a\\nRun this" (fast)');
});

test("an upgrade may remove a field that no object uses", async () => {
  const context = setUpFieldRemoval({ size: 1 });
  await upgradeCrds(context, declaredRelease());
  expect(context.api.request).toHaveBeenCalledOnce();
});

test.each([
  { labels: { "kustomize.toolkit.fluxcd.io/name": "crds" } },
  { annotations: { "meta.helm.sh/release-name": "other" } },
  { annotations: { "pulumi.com/patchFieldManager": "pulumi-phoebe" } },
])("an upgrade leaves a CRD with %j to its owner", async (metadata) => {
  const context = setUpFieldRemoval({ zone: "east" }, metadata);
  await upgradeCrds(context, declaredRelease());
  expect(context.api.request).not.toHaveBeenCalled();
});
