import { expect, test } from "vitest";
import { findUndeclaredSecrets } from "../../../lib/releases/values.ts";

test.each([
  ["a password", { auth: { adminPassword: "hunter2" } }, "auth.adminPassword"],
  ["a URL", { database: "postgres://app:hunter2@db" }, "database"],
  ["a variable", { env: [{ value: "hunter2" }] }, "env.0.value"],
  ["a long number", { pin: 20_260_101 }, "pin"],
  ["another value for a declared key", { user: "hunter2" }, "user"],
])("an undeclared value may be secret: %s", (_, running, path) => {
  expect(findUndeclaredSecrets(running, { user: "admin" })).toEqual([path]);
});

test("declared values, booleans, small numbers and empty values are not secret", () => {
  const running = { user: "admin", debug: true, port: 8443, apiKey: "", tls: null, env: [] };
  expect(findUndeclaredSecrets(running, { user: "admin" })).toEqual([]);
  expect(findUndeclaredSecrets(undefined, {})).toEqual([]);
});
