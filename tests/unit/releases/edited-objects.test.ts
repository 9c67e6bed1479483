import { expect, test, vi } from "vitest";
import type { KubernetesObject } from "../../../lib/config/apps/types.ts";
import type { AppsApi } from "../../../lib/releases/api.ts";
import { hasEffect } from "../../../lib/releases/edited-objects.ts";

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
