/** `phoebe kubeconfig` and `phoebe talosconfig`, without Pulumi or a cluster. */

import { existsSync, lstatSync, readFileSync, symlinkSync } from "node:fs";
import { delimiter, join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { parse, stringify } from "yaml";
import { type ClientConfigKind, writeClientConfig } from "../../../../cli/credentials/file.ts";
import { kubeconfigFor } from "../../../../lib/clients/credentials.ts";
import { git, project } from "../../../support/project.ts";
import { helpersFor } from "./command.fixtures.ts";

const read = (path: string) => readFileSync(path, "utf8");

describe.each<ClientConfigKind>(["kubeconfig", "talosconfig"])("writing a %s", (kind) => {
  const { configFor, fileWith, write } = helpersFor(kind);

  test.each([{}, { merge: true }])("renews the same cluster's entry with %j", (options) => {
    const file = fileWith(configFor("home", "ours", "old-key"));
    write(file, options);
    expect(parse(read(file))).toEqual(parse(configFor("home", "ours", "new-key")));
  });

  test("keeps another cluster with --merge", () => {
    const file = fileWith(configFor("work", "theirs", "old-key"));
    write(file, { merge: true });
    expect(read(file)).toMatch(/old-key.*new-key/s);
  });

  test.each([
    ["work", {}],
    ["home", { merge: true }],
  ])("replaces another CA's entry %s only with --force", (name, options) => {
    const file = fileWith(configFor(name, "theirs", "old-key"));
    expect(() => write(file, options)).toThrow("would be lost");
    expect(read(file)).toContain("old-key");
    write(file, { ...options, force: true });
    expect(read(file)).not.toContain("old-key");
  });

  test("follows a link", () => {
    const [target, link] = [fileWith(""), join(project(), "link")];
    symlinkSync(target, link);
    write(link);
    expect(lstatSync(link).isSymbolicLink()).toBe(true);
    expect(read(target)).toContain("new-key");
  });

  test("refuses a file that git could commit", () => {
    const root = project();
    git(root, "init", "--quiet");
    expect(() => write(join(root, "a/config"))).toThrow("git does not ignore it");
    expect(existsSync(join(root, "a"))).toBe(false);
  });

  test("reports a path that is no file, or cannot be written", () => {
    expect(() => write("/dev/null")).toThrow("is not a regular file");
    expect(() => write(join(fileWith(""), "a"))).toThrow("Cannot write");
  });
});

test("renewing a kubeconfig keeps the namespace that the user selected", () => {
  const text = kubeconfigFor("home", "https://a", { ca: btoa("a"), crt: "b", key: "c" });
  const existing = parse(text);
  existing.contexts[0].context.namespace = "media";
  const file = join(project({ config: stringify(existing) }), "config");
  writeClientConfig("kubeconfig", file, text, { merge: true });
  expect(parse(read(file))).toEqual(existing);
});

describe("with two files in KUBECONFIG", () => {
  const configFor = (name: string, ca: string) =>
    kubeconfigFor(name, "https://a", { ca: btoa(`<${ca}>`), crt: "crt", key: "key" });

  /** Returns a function that merges the cluster `home` into the first file, which is missing. */
  function mergeBefore(second: string, options = {}) {
    const root = project({ second });
    const files = ["first", "missing", "second"].map((name) => join(root, name));
    vi.stubEnv("KUBECONFIG", files.join(delimiter));
    onTestFinished(() => void vi.unstubAllEnvs());
    const text = configFor("home", "ours");
    return () =>
      writeClientConfig("kubeconfig", join(root, "first"), text, { merge: true, ...options });
  }

  test("a context of the second is redirected only with --force", () => {
    const second = configFor("home", "theirs").replaceAll("admin@home", "work");
    expect(mergeBefore(second)).toThrow(/second\) has credentials .*\n {2}home: .* CA/);
    expect(mergeBefore(second, { force: true })).not.toThrow();
  });

  test.each([
    ["another name", configFor("work", "theirs")],
    ["the same cluster", configFor("home", "ours")],
    ["nothing", ""],
  ])("the second may have %s", (_, second) => {
    expect(mergeBefore(second)).not.toThrow();
  });
});

test.each(["on", "1.30"])("merging keeps a talosconfig's context called %s", (name) => {
  const { fileWith, write } = helpersFor("talosconfig");
  const file = fileWith(`context: ${name}\ncontexts:\n  ${name}: { endpoints: [192.0.2.1] }\n`);
  write(file, { merge: true });
  expect(Object.keys(parse(read(file), { version: "1.1" }).contexts)).toEqual([name, "home"]);
});
