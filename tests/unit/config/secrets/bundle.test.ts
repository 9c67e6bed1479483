/**
 * `project` creates a talsecret.yaml with the content `secretsFile`: a Talos secrets bundle in
 * which every value is a 1Password reference, `op://vault/item/<name>`.
 */

import { describe, expect, test } from "vitest";
import type { SecretsSource } from "../../../../lib/config/schema.ts";
import {
  assertSecretsUnshared,
  openSecrets,
  readSecretsFile,
} from "../../../../lib/config/secrets/bundle.ts";
import { referencesIn } from "../../../../lib/config/secrets/references.ts";
import { git, project, secretsFile } from "../../../support/project.ts";
import { encrypted } from "./bundle.fixtures.ts";

describe("reading secrets", () => {
  test("a local file of secret values must cover every reference, and be git-ignored", async () => {
    const root = project({ "values.json": "{}" });
    const open = () => openSecrets(root, "talsecret.yaml", [], "values.json");
    await expect(open()).rejects.toThrow("is not in values.json");
    git(root, "init", "--quiet");
    await expect(open()).rejects.toThrow("git does not ignore it");
  });

  test("one secret in plain text among references has to be git-ignored", () => {
    const root = project({
      "s.yaml": secretsFile.replace("op://vault/item/token", "a".repeat(16)),
    });
    git(root, "init", "--quiet");
    expect(() => readSecretsFile(root, "s.yaml")).toThrow("git does not ignore it");
  });

  test("a patch whose kind field is encrypted is refused", () => {
    const patch =
      encrypted("a.yaml", { apiVersion: "v1alpha1", kind: "HostnameConfig", hostname: "a" })[
        "a.yaml"
      ] ?? "";
    expect(() => referencesIn("a.yaml", patch)).toThrow("a.yaml:2: kind: must not be encrypted");
  });
});

describe("two stacks with the same secrets are refused", () => {
  const stack = (secrets?: string) =>
    `config:\n  phoebe:clusterName: x\n${secrets ? `  phoebe:secrets: ${secrets}\n` : ""}`;
  test.each<[string, Record<string, string>, SecretsSource]>([
    [
      "with the same file",
      { "Pulumi.a.yaml": stack(), "Pulumi.b.yaml": stack() },
      "stacks/x/talsecret.yaml",
    ],
    [
      "with the same references in another file",
      {
        "Pulumi.a.yaml": stack("talsecret.yaml"),
        "Pulumi.b.yaml": stack("b.yaml"),
        "b.yaml": secretsFile,
      },
      "b.yaml",
    ],
    [
      "with the same command",
      {
        "Pulumi.a.yaml": stack("{ command: [sops, x] }"),
        "Pulumi.b.yaml": stack("{ command: [sops, x] }"),
      },
      { command: ["sops", "x"] },
    ],
  ])("%s", (_, files, setting) => {
    expect(() => assertSecretsUnshared(project(files), "Pulumi.b.yaml", setting)).toThrow(
      "Pulumi.a.yaml has the same secrets",
    );
  });
});

test("embedded and incomplete references are refused", () => {
  expect(() => referencesIn("a.yaml", "a: token=op://vault/item/field\n")).toThrow(
    "a.yaml:1: a: an op:// reference must be the entire value",
  );
  expect(() => referencesIn("a.yaml", "a: op://vault/item\n")).toThrow(
    "expected op://<vault>/<item>/<field>",
  );
});

test("a syntax error in patch-secrets.json does not reveal its content", async () => {
  const root = project({ "patch-secrets.json": "|hunter2" });
  const error = await openSecrets(root, "talsecret.yaml", []).catch(String);
  expect(error).toContain("patch-secrets.json");
  expect(error).not.toContain("hunter2");
});

describe.each([
  ["invalid YAML", "a: |hunter2"],
  ["the wrong structure", "hunter2"],
])("an error does not quote %s", (_, text) => {
  test.each<[string, SecretsSource, string | undefined]>([
    ["a secrets file", "s.yaml", undefined],
    ["a command's output", { command: ["cat", "s.yaml"] }, undefined],
    ["a file of secret values", "talsecret.yaml", "s.yaml"],
  ])("in %s", async (_, source, valuesFile) => {
    const opened = openSecrets(project({ "s.yaml": text }), source, [], valuesFile);
    await expect(opened).rejects.toThrow("problem");
    await expect(opened).rejects.not.toThrow("hunter2");
  });
});
