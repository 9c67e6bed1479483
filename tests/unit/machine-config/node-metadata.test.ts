/** Tests the patch that gives a Node the labels and taints in its machine config. */
import { expect, test } from "vitest";
import {
  findRemovals,
  findUnmarkedClaims,
  markPrefix,
  metadataBefore,
  metadataDiffers,
  metadataIn,
  type NodeObject,
  nodeMetadataPatch,
} from "../../../lib/machine-config/node-metadata.ts";
import { merge } from "../../simulation/model/machine-config.ts";

const role = "node-role.kubernetes.io/storage";
const extension = "extensions.talos.dev/iscsi-tools";
const declaredTaint = { key: "storage", value: "true", effect: "NoSchedule" };
const foreignTaint = { key: "node.kubernetes.io/unschedulable", effect: "NoSchedule" };
const emptyConfig = "machine:\n    type: worker\n";
const declaredConfig = `version: v1alpha1
machine:
    files:
        - content: |
            nodeLabels:

              decoy: KubeNodeConfig
    nodeLabels:
        ${role}: ""
    # A comment.
    nodeTaints:
        storage: true:NoSchedule
cluster:
    id: a
`;
const ownerAnnotations = (labels: string | null, taints: string | null) => ({
  "talos.dev/owned-labels": labels,
  "talos.dev/owned-taints": taints,
});
const nodeWith = (labels = {}, taints: object[] = [], annotations = {}) =>
  ({ metadata: { resourceVersion: "7", labels, annotations }, spec: { taints } }) as NodeObject;

const [declared, none] = [metadataIn(declaredConfig), metadataIn(emptyConfig)];

/** The Node after phoebe has given it these labels and taints. */
const patched = (wanted: typeof declared, node: NodeObject): NodeObject =>
  merge(node, nodeMetadataPatch(wanted, node) ?? {});
const withoutMarks = ({ metadata: { labels = {} } }: NodeObject) =>
  Object.fromEntries(Object.entries(labels).filter(([key]) => !key.startsWith(markPrefix)));

test.each([
  ["the v1alpha1 document", declaredConfig],
  ["flow style", `machine: { nodeLabels: { ${role} }, nodeTaints: { storage: true:NoSchedule } }`],
  [
    "a KubeNodeConfig",
    `${emptyConfig}---\nkind: KubeNodeConfig\n` +
      `labels: { ${role} }\ntaints: { storage: true:NoSchedule }`,
  ],
])("adds the labels and taints of %s, and tells Talos of them", (_, config) => {
  const node = nodeWith({ other: "x" }, [foreignTaint]);
  expect(nodeMetadataPatch(metadataIn(config), node)).toMatchObject({
    metadata: {
      resourceVersion: "7",
      labels: { [role]: "" },
      annotations: ownerAnnotations(`["${role}"]`, '["storage"]'),
    },
    spec: { taints: [foreignTaint, declaredTaint] },
  });
});

test("a Node that was patched needs no further patch", () => {
  expect(nodeMetadataPatch(declared, patched(declared, nodeWith()))).toBeUndefined();
  expect(nodeMetadataPatch(none, { metadata: {} })).toBeUndefined();
});

test("an adopted Node that matches does not differ, and only gets its marks", () => {
  const node = nodeWith({ [role]: "" }, [declaredTaint, foreignTaint]);
  expect(metadataDiffers(declared, node)).toBe(false);
  const marked = patched(declared, node);
  expect([withoutMarks(marked), marked.spec]).toEqual([node.metadata.labels, node.spec]);
  expect(findRemovals(none, marked)).toEqual([
    { kind: "label", key: role },
    { kind: "taint", key: "storage" },
  ]);
});

test("removes what it has set and is no longer declared, with the marks", () => {
  const before = nodeWith({ other: "x" }, [foreignTaint]);
  const after = patched(none, patched(declared, before));
  expect([after.metadata.labels, after.spec]).toEqual([before.metadata.labels, before.spec]);
});

test("removes nothing that only Talos's annotations claim, and takes those claims back", () => {
  const annotations = ownerAnnotations(JSON.stringify([role]), '["storage"]');
  const node = nodeWith({ [role]: "" }, [declaredTaint], annotations);
  expect(metadataDiffers(none, node)).toBe(false);
  expect(findUnmarkedClaims(none, node)).toHaveLength(2);
  expect(nodeMetadataPatch(none, node)).toEqual({
    metadata: { annotations: ownerAnnotations(null, null) },
  });
});

test("leaves the labels that a kubelet may remove to Talos", () => {
  const annotations = ownerAnnotations(JSON.stringify([extension, "rack"]), null);
  const node = patched(declared, nodeWith({ [extension]: "v1", rack: "a" }, [], annotations));
  expect(withoutMarks(node)).toEqual({ [extension]: "v1", rack: "a", [role]: "" });
  expect(node.metadata.annotations?.["talos.dev/owned-labels"]).toBe(
    JSON.stringify([extension, role, "rack"]),
  );
});

test("a labels-only patch omits resourceVersion, so it cannot conflict", () => {
  expect(nodeMetadataPatch(declared, nodeWith({}, [declaredTaint]))).toEqual({
    metadata: { labels: expect.objectContaining({ [role]: "" }), annotations: expect.anything() },
  });
});

test.each([
  ["replaces the effect of a taint that it has set", "NoExecute", true, []],
  ["keeps another's taint with the same key", "NoExecute", false, [declaredTaint]],
  ["never repeats a key and effect", "NoSchedule", false, []],
])("%s", (_, effect, isOwn, kept) => {
  const wanted = { labels: {}, taints: { storage: effect } };
  const node = nodeWith({}, [declaredTaint]);
  const after = patched(wanted, isOwn ? patched(declared, node) : node);
  expect(after.spec?.taints).toEqual([...kept, { key: "storage", effect }]);
  expect(nodeMetadataPatch(wanted, after)).toBeUndefined();
});

test.each([
  ["an addition", nodeWith({}, [foreignTaint]), declared],
  ["a removal", patched(declared, nodeWith({}, [foreignTaint])), none],
  ["a new value without a mark", nodeWith({ [role]: "old" }), declared],
])("what a Node had before undoes %s", (_, before, wanted) => {
  const restored = patched(metadataBefore(wanted, before), patched(wanted, before));
  expect([withoutMarks(restored), restored.spec]).toEqual([withoutMarks(before), before.spec]);
});

test("unreadable annotations claim nothing", () => {
  const node = nodeWith({ [role]: "" }, [declaredTaint], ownerAnnotations("[a", "{}"));
  expect(nodeMetadataPatch(none, node)).toBeUndefined();
});
