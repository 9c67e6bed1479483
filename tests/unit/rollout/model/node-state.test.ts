/** Reads a node's state from its Node and its record, and applies each transition to a fake API. */

import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { recordFormat } from "../../../../lib/rollout/model/node-record.ts";
import {
  applyTransition,
  beginChange,
  cancelChange,
  cancelDrain,
  completeChange,
  cordon,
  cordonLabel,
  discardRestoredChange,
  failUnrecordedChange,
  forgetImage,
  hasManualCordon,
  isNewNode,
  isUnverified,
  recordGeneration,
  recordImage,
  recordReinstall,
  type Transition,
  uncordon,
} from "../../../../lib/rollout/model/node-state.ts";

/** The values of a record, and whether phoebe has cordoned the Node. An object stands for its JSON. */
type Values = { cordoned?: boolean } & Record<string, string | boolean | object | null | undefined>;

function nodeWith({ cordoned, ...values }: Values): KubernetesNode {
  const entries = Object.entries(values).map(([key, value]) => [
    key,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
  return {
    record: recordFormat.schema.parse(Object.fromEntries(entries)),
    metadata: { name: "w1", uid: "1", labels: cordoned ? { [cordonLabel]: "true" } : {} },
    spec: { unschedulable: cordoned },
    status: { nodeInfo: { bootID: "this-boot", kubeletVersion: "v1.36.0" } },
  };
}

interface Patch {
  readonly spec?: { readonly unschedulable: true | null };
  readonly data?: Record<string, string | null>;
}

/** Applies a transition, and returns the bodies of its requests. */
async function send(before: Values, transition: Transition): Promise<Patch[]> {
  const bodies: Patch[] = [];
  const request = async (_: string, { body }: { body: Patch }) => void bodies.push(body);
  await applyTransition({ request } as unknown as KubernetesClient, nodeWith(before), transition);
  return bodies;
}

const image = { schematicId: "abc", talosVersion: "v1.14.1" };
const hardware = { disks: {}, resources: [] };
const healthBefore = { bootId: "this-boot", configId: "old", faults: [], hardware };
const edit = { kind: "config", healthBefore } as const;
const upgrade = { kind: "upgrade", healthBefore } as const;
const rebootedEdit = { ...edit, healthBefore: { ...healthBefore, bootId: "last-boot" } };

const settled = { image: "abc:v1.14.0", generation: "2" };
const draining = { ...settled, cordoned: true };
const changing = { ...draining, unverified: edit };
const rebooted = { ...draining, unverified: rebootedEdit };

describe("reading", () => {
  test.each<[string, Values, boolean]>([
    ["an empty record", {}, false],
    ["a generation and an image", settled, false],
    ["phoebe's cordon", draining, true],
    ["a change, and no cordon", { ...settled, unverified: edit }, true],
  ])("whether a Node with %s is unverified", (_, values, expected) => {
    expect(isUnverified(nodeWith(values))).toBe(expected);
  });

  test("a node without a Node is new, and not unverified", () => {
    expect([isNewNode(undefined), isUnverified(undefined)]).toEqual([true, false]);
  });

  test("a node is new until its generation is recorded", () => {
    const nodes = [{ unverified: edit }, { generation: "1" }].map(nodeWith);
    expect(nodes.map(isNewNode)).toEqual([true, false]);
  });

  test("a cordon without phoebe's label is a manual one", () => {
    const manual = { ...nodeWith(settled), spec: { unschedulable: true } };
    expect([manual, nodeWith(draining)].map(hasManualCordon)).toEqual([true, false]);
  });
});

describe("transitions", () => {
  // biome-ignore format: a table
  const rows: [name: string, before: Values, transition: Transition, written: Values][] = [
    ["cordon", settled, cordon, { cordoned: true }],
    ["cordon undoes kubectl uncordon", draining, cordon, { cordoned: true }],
    ["uncordon keeps a change", changing, uncordon, { cordoned: false }],
    ["uncordon leaves a manual cordon", settled, uncordon, {}],
    ["cancelDrain", changing, cancelDrain, { cordoned: false }],
    ["cancelDrain keeps the cordon of a node that has rebooted", rebooted, cancelDrain, {}],

    ["beginChange", draining, beginChange(edit), { unverified: edit }],
    ["beginChange of an upgrade forgets the image", draining, beginChange(upgrade),
      { unverified: upgrade, image: null }],
    ["cancelChange", changing, cancelChange(undefined), { unverified: null }],
    ["cancelChange restores an earlier change", changing, cancelChange(rebootedEdit),
      { unverified: rebootedEdit }],
    ["completeChange", changing, completeChange, { cordoned: false, unverified: null }],
    ["completeChange leaves a manual cordon", { unverified: edit }, completeChange,
      { unverified: null }],
    ["failUnrecordedChange", settled, failUnrecordedChange(edit), { unverified: edit }],
    ["failUnrecordedChange keeps the health before an earlier change", rebooted,
      failUnrecordedChange(upgrade),
      { unverified: { ...rebootedEdit, kind: "upgrade" }, image: null }],

    ["recordGeneration", {}, recordGeneration(1, image), { image: "abc:v1.14.1", generation: "1" }],
    ["recordGeneration never lowers the generation", settled, recordGeneration(1, undefined), {}],
    ["recordImage", { ...settled, installed: "this-boot abc:v1.14.1" }, recordImage(image),
      { image: "abc:v1.14.1", installed: null }],
    ["forgetImage", settled, forgetImage, { image: null }],
    ["recordReinstall drops the old health", changing, recordReinstall(3),
      { unverified: { kind: "config" }, generation: "3" }],

    ["discardRestoredChange", rebooted, discardRestoredChange("this-boot"),
      { cordoned: false, unverified: null, image: null }],
    ["discardRestoredChange keeps the restore's own reboot", changing,
      discardRestoredChange("this-boot"), { cordoned: false, image: null }],
  ];

  test.each(rows)("%s", async (_, before, transition, expected) => {
    const written = (await send(before, transition)).flatMap(({ spec, data = {} }) =>
      spec
        ? [["cordoned", spec.unschedulable === true]]
        : Object.entries(data).map(([key, value]) => [
            key,
            value?.startsWith("{") ? JSON.parse(value) : value,
          ]),
    );
    const { format: _format, ...values } = Object.fromEntries(written);
    expect(values).toEqual(expected);
  });

  test("one request removes the cordon and its label, and a later one the change", async () => {
    expect(await send(changing, completeChange)).toEqual([
      { metadata: { labels: { [cordonLabel]: null } }, spec: { unschedulable: null } },
      { data: { unverified: null, format: expect.any(String) } },
    ]);
  });
});
