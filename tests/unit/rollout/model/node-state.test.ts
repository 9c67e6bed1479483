/** Parses a Node's annotations into states, and applies each transition to a fake API server. */
import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { hashesOfConfig } from "../../../../lib/machine-config/impact.ts";
import { annotationPatch } from "../../../../lib/rollout/model/node-annotations.ts";
import {
  applyTransition,
  beginChange,
  cancelChange,
  completeChange,
  cordon,
  discardRestoredChange,
  failChange,
  failUnrecordedChange,
  forgetImage,
  hasConfigDrifted,
  isChangingInRun,
  isUnverified,
  nodeStateOf,
  type OwnChange,
  recordImage,
  recordOutageRepair,
  recordReinstall,
  recordRunning,
  type Transition,
  uncordon,
} from "../../../../lib/rollout/model/node-state.ts";

/** Annotations, without their prefix. An object stands for its JSON. */
type Annotations = Record<string, string | object | null>;

const prefix = "phoebe.dev/";

function nodeWith(values: Annotations): KubernetesNode {
  const entries = Object.entries(values).map(([key, value]) => [
    key === "config-hashes" ? "configHashes" : key,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
  const metadata = { name: "w1", ...annotationPatch(undefined, Object.fromEntries(entries)) };
  return {
    metadata: metadata as KubernetesNode["metadata"],
    spec: {},
    status: { nodeInfo: { bootID: "this-boot", kubeletVersion: "v1.36.0" } },
  };
}

/** Applies a transition, and returns its result and the bodies of its requests. */
async function send(before: Annotations, transition: Transition) {
  const bodies: { metadata: { annotations: Record<string, string | null> }; spec?: object }[] = [];
  const request = async (_: string, { body }: { body: never }) => void bodies.push(body);
  const api = { request } as unknown as KubernetesClient;
  return { ...(await applyTransition(api, nodeWith(before), transition)), bodies };
}

const oldConfig = "machine: { token: a, ca: { crt: a }, nodeLabels: { a: b } }";
const newConfig = "machine: { token: b, ca: { crt: a }, sysctls: { vm.swappiness: '1' } }";
const [oldHash, newHash] = [hashesOfConfig(oldConfig).join(), hashesOfConfig(newConfig).join()];
const image = { schematicId: "abc", talosVersion: "v1.14.1" };
const hardware = { disks: {}, resources: [] };
const healthBefore = { bootId: "this-boot", configId: "old", faults: [], hardware };
const rebooted = { ...healthBefore, bootId: "last-boot" };

const pendingBy = (processId: string, runId?: string) => ({
  kind: "config" as const,
  processId,
  runId,
});
const [ours, theirs, theirFailure] = [
  pendingBy("us", "run"),
  pendingBy("them", "other"),
  pendingBy("them"),
];

const settled = { "config-hashes": oldHash, image: "abc:v1.14.0", generation: "2" };
const draining = { ...settled, cordoned: "noon" };
const changing = { ...draining, "config-hashes": `${oldHash},${newHash}`, unverified: ours };
const takenOver = { ...changing, unverified: theirs };

describe("parsing", () => {
  test.each<[string, Annotations, string, boolean]>([
    ["no annotations", {}, "unrecorded", false],
    ["an image alone", { image: "abc:v1.14.0" }, "unrecorded", false],
    ["a config hash", settled, "settled", false],
    ["a cordon", draining, "draining", true],
    ["a cordon and no hash", { cordoned: "noon" }, "draining", true],
    ["a change with a run", changing, "changing", true],
    ["a change and no hash", { unverified: ours }, "changing", true],
    ["a change without a run", { ...draining, unverified: theirFailure }, "failed", true],
    ["a change that is not JSON", { ...settled, unverified: "{" }, "failed", true],
    ["an empty change", { ...settled, unverified: "" }, "failed", true],
    ["a null change", { ...settled, unverified: "null" }, "failed", true],
  ])("a Node with %s", (_, annotations, state, unverified) => {
    const node = nodeWith(annotations);
    expect([nodeStateOf(node).state, isUnverified(node)]).toEqual([state, unverified]);
  });

  test("a node without a Node is unrecorded, in its first generation", () => {
    expect(nodeStateOf(undefined)).toMatchObject({ state: "unrecorded", generation: 1 });
  });

  test.each([
    { kind: "other" },
    { processId: 1 },
    { runId: {} },
    { healthBefore: null },
    { healthBefore: { bootId: "a" } },
    { healthBefore: { ...healthBefore, faults: [null] } },
    { healthBefore: { ...healthBefore, etcdLinks: [1] } },
    { healthBefore: { ...healthBefore, hardware: { ...hardware, resources: "a" } } },
  ])("a change with %j is an unknown change that has failed", (fields) => {
    expect(nodeStateOf(nodeWith({ unverified: { ...ours, ...fields } }))).toMatchObject({
      state: "failed",
      change: { kind: "config", processId: "" },
    });
  });

  test.each(["-1", "0.5", "Infinity", "a"])("the generation %s counts as absent", (generation) => {
    expect(nodeStateOf(nodeWith({ generation })).generation).toBe(1);
  });

  test("every annotation is read", () => {
    expect(nodeStateOf(nodeWith(changing))).toEqual({
      state: "changing",
      change: ours,
      configHashes: [oldConfig, newConfig].flatMap(hashesOfConfig),
      imageId: "abc:v1.14.0",
      generation: 2,
      cordonTime: "noon",
      hasRebooted: false,
    });
  });

  test.each<[string, Annotations, boolean]>([
    ["an adopted node", {}, false],
    ["a node that was given it", changing, false],
    ["a node that was given another", settled, true],
  ])("whether a config is drift on %s", (_, annotations, expected) => {
    expect(hasConfigDrifted(nodeWith(annotations), newConfig)).toBe(expected);
  });

  test("a change belongs only to its own run, until it fails", () => {
    const nodes = [ours, theirs, pendingBy("us")].map((unverified) => nodeWith({ unverified }));
    expect(nodes.map((node) => isChangingInRun(node, "run"))).toEqual([true, false, false]);
  });
});

describe("transitions", () => {
  const edit: OwnChange = {
    kind: "config",
    processId: "us",
    active: oldConfig,
    configs: [newConfig],
  };
  const upgrade: OwnChange = { ...edit, kind: "upgrade", configs: [] };
  const begun = { kind: "config", processId: "us", runId: "run" };
  const bothHashes = { "config-hashes": `${oldHash},${newHash}` };
  const ended = { unverified: null, cordoned: null };
  const cancel = (attempt: Omit<Parameters<typeof cancelChange>[1], "drains">, exited = "") =>
    cancelChange({ id: "us", hasExited: (id) => id === exited }, { ...attempt, drains: true });
  const running = { config: newConfig, image: undefined, generation: 1 };

  // biome-ignore format: a table
  const rows: [name: string, before: Annotations, transition: Transition, written: Annotations, state: string][] = [
    ["cordon", settled, cordon("noon"), { cordoned: "noon" }, "draining"],
    ["uncordon", draining, uncordon, { cordoned: null }, "settled"],
    ["uncordon keeps a change", changing, uncordon, { cordoned: null }, "changing"],

    ["beginChange adds the new hash", draining, beginChange(edit, "run"),
      { unverified: begun, ...bothHashes }, "changing"],
    ["beginChange records an adopted node's config too", {}, beginChange(edit, "run"),
      { unverified: begun, ...bothHashes }, "changing"],
    ["beginChange does not legitimize drift", { "config-hashes": "x" },
      beginChange(edit, "run"),
      { unverified: begun, "config-hashes": `x,${newHash}` }, "changing"],
    ["beginChange of an upgrade forgets the image, and records no config", { image: "old" },
      beginChange({ ...upgrade, healthBefore }, "run"),
      { unverified: { ...begun, kind: "upgrade", healthBefore }, image: null },
      "changing"],

    ["completeChange keeps only the current hash", takenOver, completeChange(newConfig),
      { ...ended, "config-hashes": newHash }, "settled"],
    ["completeChange does not legitimize drift", draining, completeChange(newConfig),
      { cordoned: null }, "settled"],

    ["failChange", changing, failChange("us"), { unverified: pendingBy("us") }, "failed"],
    ["failChange keeps another's change", takenOver, failChange("us"), {}, "changing"],
    ["failChange does not undo a verification", settled, failChange("us"), {}, "settled"],
    ["failUnrecordedChange", settled, failUnrecordedChange(edit),
      { unverified: { ...begun, runId: undefined }, ...bothHashes }, "failed"],
    ["failUnrecordedChange keeps another's change", takenOver, failUnrecordedChange(edit),
      {}, "changing"],

    ["cancelChange", changing, cancel({ wasRecorded: true }), ended, "settled"],
    ["cancelChange after a drain", draining, cancel({ wasRecorded: false }),
      { cordoned: null }, "settled"],
    ["cancelChange after a takeover", takenOver, cancel({ wasRecorded: true }), {}, "changing"],
    ["cancelChange keeps a cordon that was set after a takeover", draining,
      cancel({ wasRecorded: true }), {}, "draining"],
    ["cancelChange keeps the cordon of a change that it did not replace",
      { ...changing, unverified: theirFailure }, cancel({ wasRecorded: false }), {}, "failed"],
    ["cancelChange restores a failed change", changing,
      cancel({ wasRecorded: true, earlierChange: theirFailure }),
      { unverified: theirFailure, cordoned: null }, "failed"],
    ["cancelChange keeps the cordon of a live run", changing,
      cancel({ wasRecorded: true, earlierChange: theirs }), { unverified: theirs }, "changing"],
    ["cancelChange removes the cordon of a killed run", changing,
      cancel({ wasRecorded: true, earlierChange: theirs }, "them"),
      { unverified: theirs, cordoned: null }, "changing"],
    ["cancelChange keeps the cordon of a node that has rebooted",
      { ...changing, unverified: { ...ours, healthBefore: rebooted } },
      cancel({ wasRecorded: true, earlierChange: theirFailure }),
      { unverified: theirFailure }, "failed"],

    ["recordRunning", {}, recordRunning({ ...running, image }),
      { "config-hashes": newHash, image: "abc:v1.14.1", generation: "1" }, "settled"],
    ["recordRunning replaces the hash, and never lowers the generation", settled,
      recordRunning(running), { "config-hashes": newHash }, "settled"],
    ["recordRunning keeps an unverified node's hashes", draining, recordRunning(running),
      bothHashes, "draining"],
    ["recordOutageRepair", settled, recordOutageRepair(newConfig),
      { "config-hashes": newHash }, "settled"],
    ["recordImage", settled, recordImage(image), { image: "abc:v1.14.1" }, "settled"],
    ["forgetImage", settled, forgetImage, { image: null }, "settled"],
    ["recordReinstall drops the old health", { ...changing, unverified: { ...theirs, healthBefore } },
      recordReinstall({ processId: "us", generation: 3, firstConfig: oldConfig }),
      { unverified: { ...begun, runId: undefined }, generation: "3", "config-hashes": oldHash },
      "failed"],

    ["discardRestoredChange", { ...changing, unverified: { ...theirs, healthBefore: rebooted } },
      discardRestoredChange("this-boot"), { ...ended, image: null }, "settled"],
    ["discardRestoredChange keeps the restore's own reboot",
      { ...changing, unverified: { ...theirs, healthBefore } }, discardRestoredChange("this-boot"),
      { cordoned: null, image: null }, "changing"],
  ];

  test.each(rows)("%s", async (_, before, transition, expected, state) => {
    const { bodies } = await send(before, transition);
    const written = Object.fromEntries(
      Object.entries(bodies[0]?.metadata.annotations ?? {}).map(([key, value]) => [
        key.slice(prefix.length),
        value?.startsWith("{") ? JSON.parse(value) : value,
      ]),
    );
    const after = Object.entries({ ...before, ...written }).filter(([, value]) => value !== null);

    expect(written).toEqual(expected);
    expect(nodeStateOf(nodeWith(Object.fromEntries(after) as Annotations)).state).toBe(state);
  });
});

test.each<[string, Annotations, Transition, unknown[], boolean]>([
  ["cordon makes a Node unschedulable", settled, cordon("noon"), [{ unschedulable: true }], false],
  ["cordon undoes kubectl uncordon", draining, cordon("noon"), [{ unschedulable: true }], false],
  ["uncordon makes it schedulable", draining, uncordon, [{ unschedulable: null }], true],
  ["uncordon sends nothing without phoebe's cordon", settled, uncordon, [], false],
  [
    "a manual cordon outlasts a change",
    { unverified: ours },
    completeChange(oldConfig),
    [undefined],
    false,
  ],
])("%s", async (_, before, transition, specs, expected) => {
  const { bodies, uncordoned } = await send(before, transition);
  expect([bodies.map(({ spec }) => spec), uncordoned]).toEqual([specs, expected]);
});
