/** Tests what a plan shows of the texts that real patches render to. */

import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { openStack, readStack } from "../../../lib/config/load.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import { bundleValues } from "../../../lib/config/secrets/bundle.ts";
import { digestInputs } from "../../../lib/operations/binding.ts";
import { formatChange } from "../../../lib/rollout/format/change.ts";
import { showEdit } from "../../../lib/rollout/model/show-changes.ts";
import { resetFilter } from "../../../lib/util/redact.ts";
import { committed } from "../../support/committed.ts";
import { useFakeSops } from "../../support/fake-secret-stores.ts";
import { defaultSettings, git, project } from "../../support/project.ts";
import { encrypted } from "../../unit/config/secrets/bundle.fixtures.ts";

const bundle = await generateSecrets("v1.14");
const patch = "patches/worker/a.yaml";
const withFile = (content: string) => ({
  machine: { files: [{ path: "/var/a", op: "create", permissions: 420, content }] },
});

/** Returns a new repository, in which git ignores the secrets. */
function repository(files: Record<string, string>): string {
  const root = project({
    ".gitignore": "talsecret.yaml\nvalues.json\nignored.yaml\n",
    "talsecret.yaml": stringify(bundle),
    ...files,
  });
  git(root, "init", "--quiet");
  return root;
}

const open = async (root: string, settings = {}) => {
  const stack = await readStack(root, "Pulumi.home.yaml", { ...defaultSettings, ...settings });
  return openStack(root, stack, { charts: false });
};

/** Shows a node's whole config as added and as removed, with a filter that knows no secret. */
async function showAll(root: string, hostname: string, settings = {}): Promise<string> {
  const { secretConfigs, literals } = await open(root, settings);
  const [config = "", own] = [secretConfigs.get(hostname), literals?.get(hostname)];
  resetFilter();
  return [
    ...showEdit("", config, { ...committed, after: own }),
    ...showEdit(config, "", { ...committed, before: own }),
  ]
    .flatMap((change) => formatChange(change))
    .join("\n");
}

test.each(["v1.13", "v1.14"])("no value of the secrets file is shown for %s", async (contract) => {
  const text = await showAll(repository({}), "c1", { talosContract: contract });
  for (const [name, value] of bundleValues(bundle)) expect(text, name).not.toContain(value);
  expect(text).not.toMatch(/BEGIN|[\w+/]{43}=/);
});

test("the lines beside embedded references are shown, and their values are not", async () => {
  const content = "a = 1\nb = {{ op://v/i/one }}\n{{ op://v/i/many }}\nc = 1\n";
  const values = { "op://v/i/one": "hunter", "op://v/i/many": "d = hunter\ne = hunter" };
  const root = repository({
    [patch]: stringify(withFile(content)),
    "values.json": JSON.stringify(values),
  });
  const text = await showAll(root, "w1", { secretValuesFile: "values.json" });
  expect(text).toMatch(/\+ +a = 1\n\+ +\(redacted\)\n\+ +c = 1\n/);
  expect(text).toMatch(/- +a = 1\n- +\(redacted\)\n- +c = 1\n/);
  expect(text).not.toContain("hunter");
});

test("a file that SOPS has encrypted is hidden", async () => {
  const root = repository(encrypted(patch, withFile("a = hunter\nb = hunter\n"), /content/));
  useFakeSops(root);
  expect(await showAll(root, "w1")).not.toContain("hunter");
});

test.each([
  ["an ignored patch", "patches/worker/ignored.yaml"],
  ["a tracked link to an ignored patch", "ignored.yaml"],
])("a node with %s has no literals", async (_, file) => {
  const root = repository({ [file]: stringify(withFile("a = hunter\n")), [patch]: "" });
  if (file === "ignored.yaml") symlinkSync(join(root, file), join(root, "patches/worker/b.yaml"));
  git(root, "add", ".");
  expect([...((await open(root)).literals?.keys() ?? [])]).toEqual(["c1"]);
  expect(await showAll(root, "w1")).not.toContain("hunter");
});

test("a patch in an ignored folder that is a repository of its own counts as ignored", async () => {
  const content = "a = hunter\npassword = hunter2\n";
  const root = repository({
    "patches/.gitignore": "worker/\n",
    [patch]: stringify(withFile(content)),
  });
  git(join(root, "patches/worker"), "init", "--quiet");
  git(join(root, "patches/worker"), "add", ".");
  expect(await showAll(root, "w1")).not.toContain("hunter");
  expect((await open(root)).secretValues).toContain(content.trim());
});

test("git add does not change the literals, which are inputs of Pulumi's resources", async () => {
  const root = repository({ [patch]: stringify(withFile("a = 1\n")) });
  const { literals } = await open(root);
  git(root, "add", ".");
  expect(literals?.size).toBe(2);
  expect((await open(root)).literals).toEqual(literals);
});

test("a plan shows Talos's defaults and committed texts, and nothing of an ignored patch", async () => {
  const flag = (name: string) =>
    stringify({ machine: { kubelet: { extraArgs: { [name]: `${name}-value` } } } });
  const root = repository({
    [patch]: flag("committed"),
    "patches/worker/ignored.yaml": flag("ignored"),
  });
  git(root, "add", ".");
  git(root, "commit", "--quiet", "--message=first");
  const {
    secretConfigs,
    literals,
    repository: texts,
  } = await open(root, { talosContract: "v1.13" });
  const [c1 = "", w1 = ""] = ["c1", "w1"].map((hostname) => secretConfigs.get(hostname));
  const added = JSON.stringify(showEdit("", w1, { repository: texts }));
  expect(added).toContain("committed-value");
  expect(added).not.toContain("ignored-value");
  const before = literals?.get("c1");
  expect(showEdit(c1, "", { before, repository: texts })).toEqual(
    showEdit(c1, "", { ...committed, before }),
  );
});

test("a project outside a repository has no literals, but fits the same saved plan", async () => {
  const outside = await open(project({ "talsecret.yaml": stringify(bundle) }));
  expect(outside.literals?.size).toBe(0);
  expect(digestInputs(outside)).toEqual(digestInputs(await open(repository({}))));
});
