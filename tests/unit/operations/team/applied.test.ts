import { existsSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { inflateRawSync } from "node:zlib";
import { afterEach, expect, test, vi } from "vitest";
import { changesBetween } from "../../../../lib/machine-config/parse.ts";
import {
  type Applied,
  Checkout,
  lastAppliedIn,
  listChangedPaths,
  openCheckout,
} from "../../../../lib/operations/team/applied.ts";
import { describeFinding } from "../../../../lib/rollout/format/plan.ts";
import { showChanges } from "../../../../lib/rollout/model/show-changes.ts";
import { runGit } from "../../../../lib/util/git.ts";
import { fromStored } from "../../../../lib/util/stored.ts";
import { formats, readFixture } from "../../../formats/formats.ts";
import { git, project } from "../../../support/project.ts";

afterEach(() => void vi.unstubAllEnvs());

const files = ["a.yaml", "disk.yaml"];
const disk = "kind: UserVolumeConfig\nname: data\n";

/** Ada's repository, whose first commit is applied. Each commit is a minute after the last. */
function team() {
  const ada = project({ "a.yaml": "x: 1\ny: 1\n" });
  let [time, applied] = [1_700_000_000, undefined as Applied | undefined];
  const inTime = (root: string, ...args: string[]) => {
    time += 60;
    vi.stubEnv("GIT_COMMITTER_DATE", `${time} +0000`);
    git(root, ...args);
  };
  const edit = (root: string, file: string, text?: string) =>
    text ? writeFileSync(join(root, file), text) : rmSync(join(root, file));
  const commit = (root: string, file: string, text?: string) => {
    edit(root, file, text);
    git(root, "add", ".");
    inTime(root, "commit", "--message=Edit");
  };
  /** Returns the refusals, and records the run if there are none. */
  const up = (root: string, changedPaths?: string[]) => {
    const all = files.filter((file) => existsSync(join(root, file)));
    const checkout = new Checkout(root, { all, patches: all }, "key");
    const refusals = checkout.findUndone(applied, changedPaths).map(describeFinding);
    if (refusals.length === 0) applied = checkout.record(applied, "ada@laptop").record;
    return refusals;
  };
  const clone = (...options: string[]) => {
    const folder = join(project(), "clone");
    git(ada, "clone", ...options, `file://${ada}`, folder);
    return folder;
  };
  git(ada, "init", "--initial-branch=main");
  commit(ada, "README.md", "first");
  up(ada);
  /** Records a run, and says whether its change of these paths is a revert. */
  const reverts = (...paths: string[]) => {
    up(ada);
    const changes = paths.map((path) => ({ path, effect: "now" as const }));
    const action = { type: "config", mode: "reboot", tryFirst: false, changes } as const;
    const checkout = new Checkout(ada, { all: [], patches: [] }, "key");
    return checkout.onlyReverts(
      applied as Applied,
      [{ ...action, hostname: "w1", phase: "apply" }],
      [],
    );
  };
  return { reverts, ada, edit, commit, inTime, up, clone };
}

test.each([
  ["a new file", "disk.yaml", disk],
  ["a changed value in the file that it edits", "a.yaml", "x: 2\ny: 1\n"],
  ["a removed value", "a.yaml", "y: 1\n"],
])("a checkout that is behind must not undo %s", (_, file, text) => {
  const { ada, commit, up, clone } = team();
  const clones = [clone(), clone("--depth=1")];
  commit(ada, file, text);
  expect(up(ada)).toEqual([]);
  for (const bob of clones) {
    commit(bob, "a.yaml", "x: 1\ny: 1\nz: 1\n");
    expect(up(bob)).toEqual([expect.stringContaining(`${file}. ada@laptop has applied`)]);
  }
});

test.each([
  ["a value", "a.yaml", "x: 20\ny: 1\n", "x: 30\ny: 1\n"],
  ["a value that the next commit has taken back", "a.yaml", "x: 20\ny: 1\n", "x: 1\ny: 2\n"],
  ["a setting that the next commit has removed", "a.yaml", "x: 1\ny: 1\nz: 1\n", "x: 1\ny: 1\n"],
  ["a file that the next commit has deleted", "disk.yaml", disk, undefined],
])("a checkout at a skipped commit must not bring %s", (_, file, skipped, applied) => {
  const { ada, commit, up, clone } = team();
  commit(ada, file, skipped);
  const bob = clone();
  commit(ada, file, applied);
  expect(up(ada)).toEqual([]);
  expect(up(bob)).toEqual([expect.stringMatching(/behind-checkout.*git pull/)]);
  git(bob, "pull");
  expect(up(bob)).toEqual([]);
});

test("a later commit of its own gives a checkout no right to an applied setting", () => {
  const { ada, commit, up, clone } = team();
  const bob = clone();
  commit(ada, "a.yaml", "x: 30\ny: 1\n");
  up(ada);
  commit(bob, "a.yaml", "x: 25\ny: 1\n");
  expect(up(bob)).toHaveLength(1);
});

test("a checkout may change what the commit that it lacks has left alone", () => {
  const { ada, commit, up, clone } = team();
  commit(ada, "a.yaml", "x: 20\ny: 1\n");
  const bob = clone();
  commit(bob, "a.yaml", "x: 30\ny: 1\n");
  commit(ada, "README.md", "second");
  up(ada);
  expect(up(bob)).toEqual([]);
});

test("a squash passes if its branch has changed the applied value again", () => {
  const { ada, commit, up, clone } = team();
  git(ada, "checkout", "-b", "topic");
  commit(ada, "a.yaml", "x: 2\ny: 1\n");
  up(ada);
  git(ada, "checkout", "main");
  commit(ada, "a.yaml", "x: 3\ny: 1\n");
  expect(up(clone("--single-branch"))).toEqual([]);
});

test("the default branch must not undo a hotfix until it has been merged", () => {
  const { ada, commit, inTime, up, clone } = team();
  git(ada, "checkout", "-b", "hotfix");
  commit(ada, "a.yaml", "x: 2\ny: 1\n");
  up(ada);
  git(ada, "checkout", "main");
  commit(ada, "disk.yaml", disk);
  expect(up(clone("--single-branch"))).toHaveLength(1);
  inTime(ada, "merge", "--no-edit", "hotfix");
  expect(up(clone("--single-branch"))).toEqual([]);
});

test.each([
  ["a copy with a replaced value", "z: 1\n", 300, 1],
  ["an older copy with a value that was never applied", "z: 5\n", 150, 1],
  ["a later edit", "z: 5\n", 300, 0],
  ["an older copy with the applied content", "z: 2\n", 150, 0],
])("of a file that git ignores, %s gives these refusals", (_, text, savedAt, refusals) => {
  const { ada, edit, commit, up, clone } = team();
  const save = (root: string, content: string, time: number) => {
    edit(root, "disk.yaml", content);
    utimesSync(join(root, "disk.yaml"), time, time);
  };
  commit(ada, ".gitignore", "disk.yaml");
  save(ada, "z: 1\n", 100);
  up(ada);
  save(ada, "z: 2\n", 200);
  expect(up(ada)).toEqual([]);
  const bob = clone();
  save(bob, text, savedAt);
  expect(up(bob)).toEqual(Array(refusals).fill(expect.stringContaining("which git ignores")));
});

test("the last applied commit comes with the files that had uncommitted edits", () => {
  const { ada, edit } = team();
  edit(ada, "disk.yaml", disk);
  const { record } = new Checkout(ada, { all: files, patches: [] }, "key").record(undefined, "ada");
  expect(lastAppliedIn(record)).toEqual({
    commit: runGit(ada, "rev-parse", "HEAD").stdout.trim(),
    uncommitted: ["disk.yaml"],
  });
});

test("a revert of a file that a filter encrypts passes in another clone", () => {
  const { ada, commit, inTime, up, clone } = team();
  const rot13 = "tr a-z n-za-m";
  const filters = [
    ["filter.crypt.clean", rot13],
    ["filter.crypt.smudge", rot13],
  ];
  for (const setting of filters) git(ada, "config", ...setting);
  commit(ada, ".gitattributes", "disk.yaml filter=crypt");
  commit(ada, "disk.yaml", disk);
  up(ada);
  const bob = clone(...filters.map((setting) => `--config=${setting.join("=")}`));
  inTime(bob, "revert", "--no-edit", "HEAD");
  expect(up(bob)).toEqual([]);
});

test("a record of format 1 tells its last commit, and keeps its edits", () => {
  const stored = readFixture("applied", 1).samples.edit;
  const old = fromStored(formats.applied, stored, { name: "", ifDamaged: "" });
  const edits = JSON.parse(inflateRawSync(Buffer.from(old.edits, "base64")).toString());
  expect(lastAppliedIn(old)?.commit).toBe(edits[0].commit);

  const { ada, commit, clone } = team();
  const open = (root: string) => new Checkout(root, { all: ["a.yaml"], patches: [] }, "key");
  const bob = clone();
  commit(ada, "a.yaml", "x: 2\ny: 1\n");
  const { edits: packed } = open(ada).record(undefined, "ada@laptop").record;
  expect(open(bob).findUndone({ edits: packed })).toHaveLength(1);
  expect(open(ada).record({ edits: packed }, "ada@laptop").record.edits).toBe(packed);
});

test("an older commit of the same clone is behind too", () => {
  const { ada, commit, up } = team();
  commit(ada, "disk.yaml", disk);
  up(ada);
  git(ada, "checkout", "HEAD^");
  expect(up(ada)).toEqual([expect.stringContaining("[behind-checkout]")]);
});

test("a checkout that lacks a revert must not apply the reverted value again", () => {
  const { ada, commit, inTime, up, clone } = team();
  commit(ada, "a.yaml", "x: 2\ny: 1\n");
  up(ada);
  const bob = clone();
  inTime(ada, "revert", "--no-edit", "HEAD");
  expect(up(ada)).toEqual([]);
  expect(up(bob)).toHaveLength(1);
});

test.each([
  ["a new file", "disk.yaml", disk],
  ["a removed value", "a.yaml", "y: 1\n"],
])("a shallow clone of a newer commit that lacks %s is refused", (_, file, text) => {
  const { ada, commit, up, clone } = team();
  git(ada, "checkout", "-b", "topic");
  commit(ada, file, text);
  up(ada);
  git(ada, "checkout", "main");
  commit(ada, "a.yaml", "x: 1\ny: 1\nz: 1\n");
  expect(up(clone("--depth=1"))).toEqual([expect.stringContaining("shallow clone")]);
});

test("a revert that a shallow clone cannot show passes after git pull --unshallow", () => {
  const { ada, commit, inTime, up, clone } = team();
  commit(ada, "disk.yaml", disk);
  up(ada);
  inTime(ada, "revert", "--no-edit", "HEAD");
  const bob = clone("--depth=1");
  expect(up(bob)).toHaveLength(1);
  git(bob, "pull", "--unshallow");
  expect(up(bob)).toEqual([]);
});

test.each([[[]], [["--depth=2"]]])("a revert passes in a clone with %j", (options) => {
  const { ada, commit, inTime, up, clone } = team();
  commit(ada, "disk.yaml", disk);
  up(ada);
  inTime(ada, "revert", "--no-edit", "HEAD");
  expect(up(clone(...options))).toEqual([]);
});

test.each(["squash", "rebase"])("a %s passes, and so does its revert", (merge) => {
  const { ada, commit, inTime, up, clone } = team();
  git(ada, "checkout", "-b", "topic");
  commit(ada, "disk.yaml", disk);
  up(ada);
  git(ada, "checkout", "main");
  commit(ada, "a.yaml", "x: 1\ny: 2\n");
  if (merge === "rebase") inTime(ada, "cherry-pick", "topic");
  else commit(ada, "disk.yaml", disk);
  expect(up(clone("--single-branch"))).toEqual([]);
  inTime(ada, "revert", "--no-edit", "HEAD");
  expect(up(clone("--single-branch"))).toEqual([]);
});

test("only its author may discard an uncommitted edit", () => {
  const { ada, edit, up, clone } = team();
  edit(ada, "disk.yaml", disk);
  up(ada);
  expect(up(clone())).toEqual([expect.stringContaining("uncommitted files")]);
  edit(ada, "disk.yaml");
  expect(up(ada)).toEqual([]);
});

test("its author may drop a commit that no branch has", () => {
  const { ada, commit, up } = team();
  commit(ada, "disk.yaml", disk);
  up(ada);
  git(ada, "reset", "--hard", "HEAD^");
  expect(up(ada)).toEqual([]);
});

const sysctls = (values: string) => `machine: { sysctls: { ${values} } }\n`;

test.each([
  ["removes the document", disk, `${sysctls("a.b: x")}---\n${disk}`, 1],
  ["removes the value", sysctls("c.d: x"), sysctls("a.b: x, c.d: x"), 1],
  ["changes only another value, after a rollback", sysctls("c.d: x"), sysctls("a.b: y"), 0],
])("an edit that the checkout lacks, if the plan %s", (_, patch, active, refusals) => {
  const { ada, commit, up, clone } = team();
  const bob = clone();
  commit(ada, "disk.yaml", patch);
  up(ada);
  const changes = showChanges(changesBetween(active, sysctls("a.b: x")));
  const edit = { type: "config", mode: "live", tryFirst: false, changes } as const;
  expect(up(bob, listChangedPaths([{ ...edit, hostname: "w1", phase: "apply" }]))).toHaveLength(
    refusals,
  );
});

test("only the revert of the last change counts as one, also when its run is resumed", () => {
  const { ada, commit, reverts } = team();
  commit(ada, "a.yaml", "x: 1\n");
  expect(reverts("y"), "the removal of an old setting").toBe(false);
  commit(ada, "a.yaml", "x: 2\n");
  expect(reverts("x"), "an edit").toBe(false);
  commit(ada, "a.yaml", "x: 1\n");
  expect([reverts("x"), reverts("x")], "its revert").toEqual([true, true]);
  expect(reverts("x", "y"), "with an earlier edit that still waits").toBe(false);
  commit(ada, "a.yaml", "x: 2\n");
  expect(reverts("x"), "the edit again").toBe(false);
});

test("a record is read with the key that made it, and a new one outlasts a new etcd CA", () => {
  const { ada } = team();
  const inputs = { all: ["a.yaml"], patches: [] };
  const open = (etcd: string, stored?: Applied) =>
    openCheckout(ada, inputs, { aggregator: "aggregator", etcd }, stored);
  const changesSince = (etcd: string, stored: Applied) => {
    const { checkout, previous } = open(etcd, stored);
    return previous && checkout.record(previous, "ada@laptop").changed;
  };

  const { record: current } = open("etcd").checkout.record(undefined, "ada@laptop");
  expect(changesSince("rotated", current)).toEqual([]);
  const { record: old } = new Checkout(ada, inputs, "etcd").record(undefined, "ada@laptop");
  expect(changesSince("etcd", old)).toEqual([]);
  // Its digests would make every setting look removed.
  expect(changesSince("rotated", old)).toBeUndefined();
});
