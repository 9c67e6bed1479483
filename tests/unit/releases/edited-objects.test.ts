import { expect, test, vi } from "vitest";
import type { Apps, KubernetesObject } from "../../../lib/config/apps/types.ts";
import type { AppsApi } from "../../../lib/releases/api.ts";
import { findEditedObjects, hasEffect } from "../../../lib/releases/edited-objects.ts";

const resources = [
  { name: "configmaps", kind: "ConfigMap", namespaced: true },
  { name: "namespaces", kind: "Namespace", namespaced: false },
];
const metadata = { name: "map", namespace: "web" };
const declared: KubernetesObject = { apiVersion: "v1", kind: "ConfigMap", metadata };

function apiWith(live?: object, applied?: object) {
  const request = vi.fn(async (_path: string) => applied);
  const find = async (path: string) => (path === "/api/v1" ? { resources } : live);
  return { request, api: { find, request } as unknown as AppsApi };
}

test.each([
  ["ConfigMap", true],
  ["UnknownKind", true],
  ["Namespace", false],
])("whether a new %s has an effect: %s", async (kind, expected) => {
  expect(await hasEffect(apiWith().api, { ...declared, kind })).toBe(expected);
});

test.each<[string, object, boolean]>([
  ["only its version", { metadata: { ...metadata, resourceVersion: "2" } }, false],
  ["only its status", { status: { ready: true } }, false],
  ["Pulumi's annotations", { metadata: { annotations: { "pulumi.com/patchForce": "" } } }, false],
  ["another annotation", { metadata: { annotations: { a: "1" } } }, true],
  ["a label", { metadata: { labels: { a: "1" } } }, true],
  ["its data", { data: { a: "1" } }, true],
])("an existing object whose dry run changes %s", async (_, change, expected) => {
  const { api, request } = apiWith(declared, { ...declared, ...change });
  expect(await hasEffect(api, declared)).toBe(expected);
  expect(request.mock.calls[0]?.[0]).toContain("?dryRun=All&");
});

test("only the objects that Pulumi keeps up to date count as edited", async () => {
  const named = (name: string) => [{ ...declared, metadata: { ...metadata, name } }];
  const stack = {
    namespaces: [],
    releases: [
      { namespace: "web", name: "site", lifecycle: "managed" },
      { namespace: "web", name: "flux", lifecycle: "bootstrap" },
    ],
    manifests: [
      { objects: named("first") },
      { objects: named("once"), createOnly: true },
      { objects: named("later"), release: "web/site" },
      { objects: named("sync"), release: "web/flux" },
    ],
  } as unknown as Apps;
  expect(await findEditedObjects(apiWith().api, stack)).toEqual([
    { name: "ConfigMap/web/first" },
    { name: "ConfigMap/web/later", release: "web/site" },
  ]);
});
