/** What the error of a halt says about the changed nodes, and about going back. */
import { describe, expect, test } from "vitest";
import type { SystemState } from "../../../../lib/clients/talos/api.ts";
import {
  adviseAwaitedConfig,
  adviseOnHalt,
  adviseRevert,
  adviseWhileNodesDiffer,
  findChanged,
  goBackRemediesOf,
  haltSituationOf,
  needsEtcdData,
  remediesAgainst,
  withoutRepeatedUndo,
} from "../../../../lib/rollout/halt/advice.ts";
import type { Regression } from "../../../../lib/rollout/halt/regressions.ts";
import {
  type Baseline,
  emptyBaseline,
  type RecordedChange,
} from "../../../../lib/rollout/model/baseline.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import type { Remedy } from "../../../../lib/rollout/stop/remedy.ts";
import { orderRemedies } from "../../../../lib/rollout/stop/remedy.ts";
import type { Stop } from "../../../../lib/rollout/stop/stop.ts";
import { faultOf, nodeFault, now } from "../health/conditions.ts";

const change = (kind: RecordedChange["kind"], from = "", to = "", hostname = "c1") => ({
  hostname,
  kind,
  replaced: [from],
  set: [to],
});

/** What c1 runs. Its scheduler may have another version than its API server. */
function running(talosVersion: string, apiServer: string, scheduler = apiServer) {
  const active = `cluster:
  apiServer: { image: "registry.k8s.io/kube-apiserver:${apiServer}" }
  scheduler: { image: "registry.k8s.io/kube-scheduler:${scheduler}" }`;
  return new Map([["c1", { talosVersion, active } as SystemState]]);
}

test.each([
  ["has the new version", true, running("v1.14.1", "v1.37.2")],
  ["has it in one component", true, running("v1.14.1", "v1.37.2", "v1.37.1")],
  ["has the old version", false, running("v1.14.1", "v1.37.1")],
  ["does not answer", true, new Map()],
])("a Kubernetes upgrade has reached a node that %s: %s", (_, expected, systems) => {
  const changes = [change("config"), change("kubernetes", "v1.37.1", "v1.37.2")];
  expect(findChanged(changes, systems).map(({ kind }) => kind)).toEqual(
    expected ? ["config", "kubernetes"] : ["config"],
  );
});

const ofNode: Regression = { ...nodeFault("w1", "NodeReady"), firstAdvice: "go back" };
const ofWorkload: Regression = {
  ...faultOf({ kind: "workload", name: "Deployment" }, "ReplicasAvailable"),
  hostnames: ["w2", "w4"],
  firstAdvice: "find the cause",
};

test("a halt names each changed node that has a regression, once", () => {
  const changed = ["w1", "w1", "w2", "w3"].map(
    (hostname) => ({ hostname, kind: "config" }) as const,
  );
  expect(haltSituationOf([ofNode, ofWorkload], changed).nodes).toEqual([
    { hostname: "w1" },
    { hostname: "w2" },
  ]);
});

test.each([
  ["points at the rollout", [ofNode], ["go-back", "fix"]],
  ["may have another cause", [ofWorkload], ["fix", "go-back"]],
  ["points at the rollout, beside one that does not", [ofWorkload, ofNode], ["go-back", "fix"]],
])("the advice for a regression that %s", (_, regressions, expected) => {
  const remedies = orderRemedies(remediesAgainst(regressions, [{ action: "go-back" } as Remedy]));
  expect(remedies.map(({ action }) => action)).toEqual(expected);
});

describe("the way back", () => {
  const systems = running("v1.14.2", "v1.37.2");
  const nothing = { forRun: [], all: [] };
  const talosPatch = change("upgrade", "schematic:v1.14.1");
  const talosMinor = change("upgrade", "schematic:v1.13.9");
  const kubernetesPatch = change("kubernetes", "v1.37.1");
  const kubernetesMinor = change("kubernetes", "v1.36.5");
  const [reboot, edit] = [change("reboot"), change("config")];

  test.each([
    ["a reboot", [reboot], []],
    ["a reboot and an edit", [reboot, edit], ["go-back"]],
    ["a minor version of Kubernetes", [kubernetesMinor], ["fix"]],
    ["that and a reboot", [kubernetesMinor, reboot], ["fix"]],
    ["that and an edit", [kubernetesMinor, edit], ["fix", "go-back"]],
    [
      "that and a patch of Talos",
      [kubernetesMinor, change("upgrade", "a:v1.14.1", "a:v1.14.2")],
      ["fix", "go-back"],
    ],
    ["a minor version of Talos, and a schematic", [talosMinor], ["fix", "go-back"]],
  ])("from %s", (_, changes, expected) => {
    expect(goBackRemediesOf(changes, systems, nothing).map(({ action }) => action)).toEqual(
      expected,
    );
  });

  test("from two patch versions names both, and keeps the names that the run already has", () => {
    const allow = { forRun: ["other"], all: ["other", "downgrade/v1.14.2"] };
    expect(goBackRemediesOf([talosPatch, kubernetesPatch], systems, allow)).toEqual([
      {
        action: "go-back",
        running: ["v1.14.2", "v1.37.2"],
        previous: { talosVersion: "v1.14.1", kubernetesVersion: "v1.37.1" },
        allow: ["other", "downgrade/v1.37.2"],
        isPartial: false,
      },
    ]);
  });

  test("from a patch version and a minor version only undoes the patch", () => {
    expect(goBackRemediesOf([talosPatch, kubernetesMinor], systems, nothing)[1]).toMatchObject({
      allow: ["downgrade/v1.14.2"],
      isPartial: true,
    });
  });

  test("leads to the version before the node's own first upgrade", () => {
    const ofOther = change("upgrade", "schematic:v1.13.9", "", "c2");
    const changes = [ofOther, change("upgrade", "schematic:v1.14.0"), talosPatch];
    expect(goBackRemediesOf(changes, systems, nothing)).toMatchObject([
      { previous: { talosVersion: "v1.14.0" } },
    ]);
  });

  test.each([
    ["still has its version", running("v1.14.1", "v1.37.2")],
    ["does not answer", new Map()],
  ])("allows no downgrade for a node that %s", (_, systems) => {
    expect(goBackRemediesOf([talosPatch], systems, nothing)).toMatchObject([{ allow: [] }]);
  });
});

describe("the way back from a minor version of Talos", () => {
  const nothing = { forRun: [], all: [] };
  const worker = { talosVersion: "v1.14.2", active: "machine: { type: worker }" } as SystemState;
  const systems = running("v1.14.2", "v1.37.2").set("w1", worker);
  const upgradeOf = (hostname: string) => change("upgrade", "a:v1.13.9", "a:v1.14.2", hostname);
  const both = [upgradeOf("c1"), upgradeOf("w1")];
  const advise = (changes: RecordedChange[], storageVersion?: string) =>
    goBackRemediesOf(changes, systems, nothing, { storageVersion });
  const goBack = {
    action: "go-back",
    running: ["v1.14.2"],
    previous: { talosVersion: "v1.13.9" },
    allow: ["downgrade/v1.14.2"],
    isPartial: false,
  };
  const onlyFix = [{ action: "fix", because: "minor version" }];

  test("depends on etcd only if a member was upgraded", () => {
    expect(needsEtcdData(both, systems)).toBe(true);
    expect(needsEtcdData([upgradeOf("w1")], systems)).toBe(false);
  });

  test("is advised for all nodes while etcd's data has the old format", () => {
    expect(advise(both, "3.6.0")).toEqual([goBack]);
  });

  test.each(["3.7.0", undefined])("is advised only for workers if the format is %s", (format) => {
    const kept = { version: "v1.14.2", hostnames: ["c1"] };
    expect(advise(both, format)).toEqual([{ ...goBack, kept }]);
    expect(advise([upgradeOf("c1")], format)).toEqual(onlyFix);
  });

  test("is not advised if the new Kubernetes needs the new Talos", () => {
    expect(advise([...both, change("kubernetes", "v1.36.5", "v1.37.2")], "3.6.0")).toEqual(onlyFix);
  });
});

test.each([
  ["other cause", [ofWorkload]],
  ["this computer", [ofWorkload, { ...ofWorkload, reason: "NoneAnswers" }]],
])("a fix is advised first for the reason: %s", (because, regressions) => {
  expect(remediesAgainst(regressions, [])).toEqual([{ action: "fix", because }]);
});

const contextWith = (...allow: string[]) =>
  ({
    overrides: { allow },
    cluster: { allow: [], nodeTimeoutSeconds: 60 },
    clusterClock: { now: () => now },
  }) as unknown as Context;
const baselineWith = (...changes: RecordedChange[]) => ({ ...emptyBaseline(0), changes });
const editOf = (hostname: string) => change("config", "old", "new", hostname);
const undoOf = (hostname: string) => change("config", "new", "old", hostname);
const actionsOf = (remedies: readonly Remedy[]) => remedies.map(({ action }) => action);
const goBack = {
  action: "go-back",
  running: [],
  previous: {},
  allow: [],
  isPartial: false,
} as const;

describe("the ways out of a halt", () => {
  const starting = { ...ofWorkload, startingSince: now - 119 };
  const unscheduled = { ...ofWorkload, hasUnscheduledPod: true, hostnames: [] };

  test.each([
    ["is starting", true, [starting]],
    ["has been starting for two timeouts", false, [{ ...starting, startingSince: now - 120 }]],
    ["is starting, and another has failed", false, [starting, ofWorkload]],
    ["is starting, and another lacks a node", true, [starting, unscheduled]],
    [
      "is starting, and another also fails",
      false,
      [starting, { ...unscheduled, hostnames: ["w1"] }],
    ],
    ["lacks a node", false, [unscheduled]],
  ])("include waiting if a workload %s: %s", (_, expected, stalled) => {
    expect(actionsOf(adviseOnHalt(contextWith(), undefined, stalled, [])).includes("wait")).toBe(
      expected,
    );
  });

  test("include pausing only the nodes that are broken", () => {
    const ofExtension = { ...ofNode, ...nodeFault("w2", "ServiceRunning", "ext-ups") };
    const advise = (...stalled: Regression[]) =>
      adviseOnHalt(contextWith(), undefined, stalled, [goBack]);
    expect(advise(ofNode, ofExtension)).toContainEqual({ action: "pause", hostnames: ["w1"] });
    expect(actionsOf(advise(ofExtension))).toEqual(["go-back", "fix", "allow"]);
  });

  test("include going back only for the releases, once the nodes have gone back", () => {
    const advise = (baseline?: Baseline) =>
      adviseOnHalt(contextWith(), baseline, [ofNode], "already undone").slice(0, -2);
    const releases = [{ name: "apps/cni", templates: [] }];
    expect(advise()).toEqual([{ action: "fix", because: "already undone" }]);
    expect(advise({ ...baselineWith(), releases })).toMatchObject([
      { releases: ["apps/cni"] },
      { action: "fix" },
    ]);
  });
});

// biome-ignore format: a table
test.each([
  // Next  failed copies
  ["w3",   [],            ["Ask the storage system"]],
  ["w3",   ["w2"],        ["on w2. To revert there first, set paused: true for w3 during"]],
  ["w3",   ["w2", "w3"],  []],
  ["w4",   ["w2"],        []],
  ["w3",   ["w4"],        []],
  ["w3",   ["w1"],        ["Going back on w1 has not repaired"]],
])("after w1's undo, %s with failed copies on %j gets the advice %j", (next, failedOn, texts) => {
  const baseline = baselineWith(...["w1", "w2", "w3"].map(editOf), undoOf("w1"));
  expect(adviseRevert(next, failedOn, baseline)).toEqual(
    texts.map((text) => expect.objectContaining({ instruction: expect.stringContaining(text) })),
  );
});

describe("the advice to go back", () => {
  const edited = [editOf("w1"), editOf("w2")];
  const [halfUndone, undone] = [
    [...edited, undoOf("w1")],
    [...edited, undoOf("w1"), undoOf("w2")],
  ];
  const upgraded = [editOf("w1"), change("kubernetes", "v1.37.1", "v1.37.2")];
  const advising = (fields: object) => ({ remedies: [{ ...goBack, ...fields }] });
  const allowed = "downgrade/v1.37.2";

  // biome-ignore format: a table
  test.each<[string, string[], RecordedChange[], Partial<Stop>]>([
    ["a node still has the edit",         ["go-back"], halfUndone, {}],
    ["only the failing node has it",      [],          halfUndone, { nodes: [{ hostname: "w2" }] }],
    ["all nodes have gone back",          ["fix"],     undone,     {}],
    ["it is about a release",             ["go-back"], undone,     advising({ releases: ["apps/cni"] })],
    ["one of its overrides is missing",   ["go-back"], undone,     advising({ allow: [allowed, "other"] })],
    ["its overrides are set",             ["fix"],     undone,     advising({ allow: [allowed] })],
    ["Kubernetes has gone back",          [],          upgraded,   {}],
    ["Kubernetes has yet to go back",     ["go-back"], upgraded,   advising({ running: ["v1.37.2"] })],
    ["another version is allowed",        ["go-back"], [change("kubernetes", "v1.37.2", "v1.37.3")], {}],
    ["the undo has halted",               ["command"], halfUndone, { undoing: {} }],
    ["the undo has stopped otherwise",    [],          halfUndone, { undoing: {}, code: "drain-blocked" }],
  ])("becomes, if %s: %j", (_, expected, changes, fields) => {
    const stop: Stop = { code: "halted", remedies: [goBack], ...fields };
    const remedies = [{ action: "wait" } as const, ...(stop.remedies ?? [])];
    const baseline = baselineWith(...changes);
    const advice = withoutRepeatedUndo(contextWith(allowed), baseline, { ...stop, remedies });
    expect(actionsOf(advice)).toEqual(["wait", ...expected]);
  });
});

test.each<[string, boolean, string | undefined, Partial<Stop>]>([
  ["traffic fails before the last node", true, "w2", {}],
  ["traffic fails at the last node", false, "w1", {}],
  ["the last node is unknown", false, undefined, {}],
  ["more than traffic fails", false, "w2", { cutOff: "node" }],
  ["a comparison has halted the rollout", false, "w2", { code: "halted" }],
])("postponing the traffic probes is offered if %s: %s", (_, expected, lastNode, fields) => {
  const stop: Stop = {
    code: "verification-failed",
    nodes: [{ hostname: "w1" }],
    cutOff: "traffic",
    ...fields,
  };
  expect(actionsOf(adviseWhileNodesDiffer(contextWith(), lastNode, stop))).toEqual(
    expected ? ["allow"] : [],
  );
});

test.each<[string, boolean, Partial<Baseline>, Remedy[]]>([
  ["halts for the first time", true, {}, [goBack, { action: "fix" }]],
  ["cannot go back", true, {}, [{ action: "fix", because: "minor version" }]],
  ["may fail for another cause", false, {}, [goBack, { action: "fix", because: "other cause" }]],
  ["has halted before", false, { halt: { state: "standing", nodes: ["c1"] } }, []],
  ["follows a rollback", false, { rolledBack: [editOf("c1")] }, []],
  ["awaits no config", false, { changes: [change("upgrade")] }, []],
])("an upgraded node that %s is advised to get its config: %s", (_, expected, fields, remedies) => {
  const baseline = { ...baselineWith({ ...change("upgrade"), precedesEdit: true }), ...fields };
  const advice = adviseAwaitedConfig(baseline, { code: "halted", remedies }, ["c1"]);
  expect(actionsOf(advice)).toEqual(expected ? ["repair"] : []);
});
