import { expect, test } from "vitest";
import { secretValues } from "../../../../rollout/apps/values.ts";

test("secretValues lists a running release's undeclared values that look like secrets", () => {
  const running = {
    auth: { adminPassword: "hunter2", user: "admin" },
    tokens: ["abc"],
    existingSecret: "name",
    replicas: 2,
    apiKey: "",
  };
  expect(secretValues(running, { existingSecret: "name" })).toEqual([
    "auth.adminPassword",
    "tokens.0",
  ]);
  expect(secretValues({ tls: [{ secretName: "hubble-tls" }] }, {})).toEqual([]);
  expect(secretValues(running, running)).toEqual([]);
  expect(secretValues(undefined, {})).toEqual([]);
});
