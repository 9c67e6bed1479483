import { expect, test } from "vitest";
import { groupDiff, summarizeDiff } from "../../../../cli/ci/config-diff.ts";
import { findEdits, type NodeDiff } from "../../../../cli/config-edits.ts";

const diffOf = (name: string, before: string, after: string): NodeDiff => ({
  before: before ? name : undefined,
  after: after ? name : undefined,
  edits: findEdits(before, after),
});

test("the same line under different keys is two changes", () => {
  const under = (name: string, key: string) => diffOf(name, `${key}:\n  on: 0`, `${key}:\n  on: 1`);
  const nodes = [under("c1", "a"), under("c2", "b")];
  expect(groupDiff(nodes)).toMatch(/^@@ c1 @@.* a:.*@@ c2 @@.* b:/s);
  expect(summarizeDiff(nodes)).toEqual(["2 config changes on 2 nodes"]);
});

test("an edit is shown once, although the lines around it differ between nodes", () => {
  const nodes = ["c1", "c2"].map((name) =>
    diffOf(name, `a:\n  host: ${name}\n  on: 0`, `a:\n  host: ${name}\n  on: 1`),
  );
  expect(groupDiff(nodes)).toBe("@@ c1, c2 @@\n a:\n-  on: 0\n+  on: 1");
});

test("an edit names its own document and list item", () => {
  const config = (metric: number) =>
    `kind: A\n---\nkind: B\nname: eth0\nup: true\nroutes:\n  - to: a\n  - to: b\n    metric: ${metric}`;
  const [edit] = findEdits(config(1), config(2));
  expect(edit?.parents).toEqual(["kind: B", "name: eth0", "routes:", "  - to: b"]);
});

test.each([
  ["image: r/kubelet:v1.36.3", "image: r/kubelet:v1.37.3", "Kubernetes 1.36.3 → 1.37.3 on 1 node"],
  ["image: r/installer:v1.14.7", "image: other/installer:v1.14.8", "1 config change on 1 node"],
  ["image: r/installer:v1.14.7", "image: r/installer:v1.14.8-[a](b)", "1 config change on 1 node"],
  ["", "a: b", "1 node added"],
  ["a: b", "", "1 node removed"],
])("the summary of a change from %j to %j", (before, after, summary) => {
  expect(summarizeDiff([diffOf("c1", before, after)])).toEqual([summary]);
});

test.each([
  ["r/kubelet:v1.35.9", "r/kubelet:v1.37.0", ["⚠️ Kubernetes skips a minor version"]],
  ["r/installer:v1.13.2", "r/installer:v1.15.0-rc.1", ["⚠️ Talos skips a minor version"]],
  ["r/installer:v1.13.2", "other/installer:v1.15.0\nwipe: true", ["⚠️ Talos skips a minor version"]],
  ["r/installer:v1.14.2", "r/installer:v1.13.2", ["⚠️ Talos goes back a minor version"]],
  ["r/installer:v1.13.2", "r/installer:v1.14.9", []],
  ["r/installer:v1.14.2", "r/installer:v1.14.0", []],
  ["r/coredns:v1.11.0", "r/coredns:v1.14.0", []],
])("a change from the image %j to %j has the warnings %j", (before, after, warnings) => {
  const nodes = ["c1", "w1"].map((name) => diffOf(name, `image: ${before}`, `image: ${after}`));
  expect(summarizeDiff(nodes).slice(1)).toEqual(warnings);
});
