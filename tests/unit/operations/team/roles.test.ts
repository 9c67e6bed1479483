import { expect, test } from "vitest";
import { listRoleObjects } from "../../../../lib/operations/team/roles.ts";

interface Role {
  readonly metadata: { readonly name: string };
  readonly rules?: { apiGroups: string[]; resources: string[]; verbs: string[] }[];
}

const checks = [{ apiVersion: "volsync.backube/v1alpha1" }, { apiVersion: "v1" }];
const roles = listRoleObjects(checks) as Role[];

test("a reader only reads, also the objects of the health checks", () => {
  const rules = roles.find(({ metadata }) => metadata.name === "phoebe:reader")?.rules ?? [];
  expect(rules.flatMap(({ apiGroups }) => apiGroups)).toContain("volsync.backube");
  expect(new Set(rules.flatMap(({ verbs }) => verbs))).toEqual(new Set(["get", "list", "watch"]));
});

test("no role has the Secrets, even with a health check of a core kind", () => {
  const core = roles.flatMap(({ rules = [] }) => rules.filter((it) => it.apiGroups.includes("")));
  const resources = core.flatMap((rule) => rule.resources);
  expect(resources.filter((name) => ["*", "secrets"].includes(name))).toEqual([]);
});
