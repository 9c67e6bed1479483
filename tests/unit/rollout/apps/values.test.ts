import { expect, test } from "vitest";
import { findUndeclaredSecrets } from "../../../../rollout/apps/values.ts";

test("lists a running release's undeclared values that look like secrets", () => {
  const running = {
    auth: { adminPassword: "hunter2", user: "admin" },
    tokens: ["abc"],
    existingSecret: "name",
    replicas: 2,
    apiKey: "",
  };
  expect(findUndeclaredSecrets(running, { existingSecret: "name" })).toEqual([
    "auth.adminPassword",
    "tokens.0",
  ]);
  expect(findUndeclaredSecrets({ tls: [{ secretName: "hubble-tls" }] }, {})).toEqual([]);
  expect(findUndeclaredSecrets(running, running)).toEqual([]);
  expect(findUndeclaredSecrets(undefined, {})).toEqual([]);
});
