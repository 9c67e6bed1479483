import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { listLeaders } from "../../../../lib/config/follows.ts";
import type { Stack } from "../../../../lib/config/load.ts";
import {
  digestFiles,
  type Finished,
  type Following,
  finishedOf,
  finishedRecord,
  listUntried,
  readHistory,
} from "../../../../lib/operations/team/follows.ts";
import { listInputFiles, pausedFileTest } from "../../../../lib/operations/team/inputs.ts";
import { emptyState } from "../../../../lib/operations/team/state.ts";
import type { Action } from "../../../../lib/rollout/model/plan.ts";
import { defaultSettings, project, stackFile } from "../../../support/project.ts";
import { planWith, upgrade } from "../../rollout/plan/plans.ts";

const edit: Action = {
  type: "config",
  mode: "live",
  tryFirst: false,
  changes: [],
  hostname: "w1",
  phase: "apply",
};
const green: Finished = {
  files: { shared: "old" },
  before: {},
  talos: [upgrade.from],
  kubernetes: "v1.37.3",
  charts: { "a/b": "1.0.0" },
};
const planOf = (...actions: Action[]) => planWith({ work: { actions } });
const chartPlan = (name: string, to: string) =>
  planWith({ shown: { releases: [{ name, from: "1.0.0", to, values: [], effect: [] }] } });
const leaderWith = (files: Finished["files"], finished: Finished | undefined) => ({
  leader: {
    files,
    releases: ["a/b"],
    history: readHistory({
      ...emptyState,
      read: ({ type }) => (type === finishedRecord.type ? finished : undefined) as never,
    }),
  },
});
const edited = { files: { shared: "new" }, ...leaderWith({ shared: "new" }, green) };
const toTalos: Action = { ...upgrade, hostname: "c1", phase: "upgrade" };

test.each<[string, Partial<Following>, string[]]>([
  ["an edited shared file", edited, ["shared"]],
  ["a deleted shared file", { files: {}, ...leaderWith({}, green) }, ["shared"]],
  [
    "a first run, before the leader's",
    { own: undefined, ...leaderWith(green.files, undefined) },
    ["shared"],
  ],
  [
    "a shared manifest, which no plan lists",
    { ...edited, plan: planOf(), isManifest: () => true },
    ["shared"],
  ],
  ["a new Talos", { plan: planOf(toTalos) }, [`Talos ${upgrade.to}`]],
  ["a new node with a new Talos", { installs: ["v1.15.0"] }, ["Talos v1.15.0"]],
  [
    "a new Kubernetes",
    {
      plan: planWith({
        work: { kubernetesUpgrade: { from: "v1.37.3", to: "v1.37.4", manifests: [] } },
      }),
    },
    ["Kubernetes v1.37.4"],
  ],
  ["a new chart", { plan: chartPlan("a/b", "1.1.0") }, ["a/b 1.1.0"]],
])("the leader goes first with %s", (_, changes, expected) => {
  expect(untriedWith(changes)).toEqual(expected);
});

test.each<[string, Partial<Following>]>([
  [
    "a file that the leader has passed",
    { ...edited, ...leaderWith(edited.files, { ...green, files: edited.files }) },
  ],
  [
    "a version that the leader has",
    { plan: planOf(toTalos), ...leaderWith(green.files, { ...green, talos: [upgrade.to] }) },
  ],
  [
    "its own file, whatever the leader's state",
    { files: { ...green.files, own: "a" }, ...leaderWith(green.files, undefined) },
  ],
  ["its own release", { plan: chartPlan("only/here", "1.1.0") }],
  ["a reverted file", { ...edited, own: { ...green, before: { shared: "new" } } }],
  ["a reverted Talos", { plan: planOf({ ...toTalos, isDowngrade: true } as Action) }],
  ["a reverted chart", { plan: chartPlan("a/b", "0.9.0") }],
  ["a repair", { ...edited, plan: planOf({ ...edit, phase: "repair" }) }],
  ["a run without work", { ...edited, plan: planOf() }],
])("a stack is not held back for %s", (_, changes) => {
  expect(untriedWith(changes)).toEqual([]);
});

function untriedWith(changes: Partial<Following>): string[] {
  return listUntried({
    plan: planOf(edit),
    files: green.files,
    isManifest: () => false,
    isLacking: () => false,
    installs: [],
    own: green,
    ...leaderWith(green.files, green),
    soak: { seconds: 0, now: 0 },
    ...changes,
  }).map(({ item }) => ("file" in item ? item.file : `${item.name} ${item.version}`));
}

const stack = { ...parseCluster(defaultSettings), releases: [] } as unknown as Stack;

test("deleting a file that an earlier change has added is no revert", () => {
  const added = finishedOf(stack, { shared: "old", disk: "a" }, green);
  const own = finishedOf(stack, { shared: "new", disk: "a" }, added);
  const files = { shared: "new" };
  expect(untriedWith({ own, files, ...leaderWith(files, own) })).toEqual(["disk"]);
});

test("a run has not tried the patches that only its paused nodes get", () => {
  const nodes = defaultSettings.nodes.map((node) => ({ ...node, paused: node.role === "worker" }));
  const root = project({ "patches/worker/edited.yaml": "a: 1", "patches/worker/new.yaml": "a: 1" });
  const isPaused = pausedFileTest(root, parseCluster({ ...defaultSettings, nodes }));
  const digests = (digest: string, ...names: string[]) =>
    Object.fromEntries(names.map((name) => [`patches/${name}.yaml`, digest]));
  const previous = digests("old", "global/time", "worker/edited", "worker/deleted");
  const now = digests("new", "global/time", "worker/edited", "worker/new");
  expect(finishedOf(stack, now, { ...green, files: previous }, isPaused).files).toEqual({
    ...previous,
    ...digests("new", "global/time"),
  });
});

test("documentation is no input, and a file that kustomize embeds may be binary", () => {
  const root = project({
    "apps/README.md": "",
    "apps/web/manifests/kustomization.yaml": "configMapGenerator: [{ files: [logo.png] }]",
  });
  for (const file of ["apps/diagram.png", "apps/web/manifests/logo.png"])
    writeFileSync(join(root, file), Buffer.from([0x89, 0x50, 0xff]));
  const { all } = listInputFiles(root, parseCluster(defaultSettings));
  expect(Object.keys(digestFiles(root, all)).filter((file) => !file.endsWith(".yaml"))).toEqual([
    "apps/web/manifests/logo.png",
  ]);
});

test("to apply a reverted change again is no revert", () => {
  const changed = finishedOf(stack, { shared: "new" }, green);
  expect(changed.before).toEqual({ shared: "old" });
  expect(finishedOf(stack, green.files, changed).before).toEqual({});
});

test("a stack's files leave out the patches that none of its nodes gets", () => {
  const root = project({ "patches/groups/storage/a.yaml": "a: 1" });
  expect(listInputFiles(root, parseCluster(defaultSettings)).all).toEqual([
    "apps/kube-system/cilium/release.yaml",
    "patches/global/time.yaml",
    "schematic.yaml",
  ]);
});

test("a comment and line endings do not change a file's digest", () => {
  const digestOf = (text: string) => digestFiles(project({ "a.yaml": text }), ["a.yaml"]);
  expect(digestOf("\uFEFF# why\r\na: 1\r\n")).toEqual(digestOf("a: 1\n"));
  expect(digestOf("a: 2\n")).not.toEqual(digestOf("a: 1\n"));
});

test.each([
  ["stagin", /no Pulumi.stagin.yaml.*staging/s],
  ["staging", /follow itself/],
])("follows: %s is refused", (follows, message) => {
  const root = project({ "Pulumi.staging.yaml": stackFile({ follows: "staging" }) });
  expect(() => listLeaders(root, follows)).toThrow(message);
});

test("a stack's manifests include the kustomize bases outside its apps", () => {
  const root = project({
    "apps/web/manifests/kustomization.yaml": "resources: [../../../base]\nnamespace: web",
    "base/kustomization.yaml": "resources: [a.yaml]\nconfigMapGenerator: [{ files: [k=b.conf] }]",
    "base/a.yaml": "",
    "base/b.conf": "",
    "base/unused.yaml": "",
  });
  expect(listInputFiles(root, parseCluster(defaultSettings)).manifests).toEqual([
    "apps/web/manifests/kustomization.yaml",
    "base/a.yaml",
    "base/b.conf",
    "base/kustomization.yaml",
  ]);
});
