import { expect, test } from "vitest";
import { type NodeObject, nodeMetadataPatch } from "../../../rollout/node-metadata.ts";

const role = "node-role.kubernetes.io/storage";
const extension = "extensions.talos.dev/iscsi-tools";
const declaredTaint = { key: "storage", value: "true", effect: "NoSchedule" };
const foreignTaint = { key: "node.kubernetes.io/unschedulable", effect: "NoSchedule" };
const empty = "machine:\n    type: worker\n";
const declared = `version: v1alpha1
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

test.each([
  ["the main document", declared],
  ["flow style", `machine: { nodeLabels: { ${role} }, nodeTaints: { storage: true:NoSchedule } }`],
  [
    "a KubeNodeConfig",
    `${empty}---\nkind: KubeNodeConfig\nlabels: { ${role} }\ntaints: { storage: true:NoSchedule }`,
  ],
])("adds and records the labels and taints of %s", (_, config) => {
  expect(nodeMetadataPatch(config, nodeWith({ other: "x" }, [foreignTaint]))).toEqual({
    metadata: {
      resourceVersion: "7",
      labels: { [role]: "" },
      annotations: ownerAnnotations(`["${role}"]`, '["storage"]'),
    },
    spec: { taints: [foreignTaint, declaredTaint] },
  });
});

test("a matching Node needs no patch, even before Talos has annotated it", () => {
  expect(
    nodeMetadataPatch(declared, nodeWith({ [role]: "" }, [declaredTaint, foreignTaint])),
  ).toBeUndefined();
  expect(nodeMetadataPatch(empty, { metadata: {} })).toBeUndefined();
});

test("removes only what was declared before", () => {
  const annotations = ownerAnnotations(JSON.stringify([extension, role, "gone"]), '["storage"]');
  const node = nodeWith(
    { [role]: "", [extension]: "v1", other: "x" },
    [declaredTaint, foreignTaint],
    annotations,
  );
  expect(nodeMetadataPatch(empty, node)).toEqual({
    metadata: {
      resourceVersion: "7",
      labels: { [role]: null },
      annotations: ownerAnnotations(`["${extension}"]`, null),
    },
    spec: { taints: [foreignTaint] },
  });
});

test("a labels-only patch omits resourceVersion, so it cannot conflict", () => {
  expect(nodeMetadataPatch(declared, nodeWith({}, [declaredTaint]))).toEqual({
    metadata: { labels: { [role]: "" }, annotations: expect.anything() },
  });
});

test.each([
  ["replaces an owned taint's effect", "NoExecute", '["storage"]', []],
  ["keeps an unowned taint with the same key", "NoExecute", "[]", [declaredTaint]],
  ["never repeats a key and effect", "NoSchedule", "[]", []],
])("%s", (_, effect, keys, kept) => {
  const config = `machine: { nodeTaints: { storage: ${effect} } }`;
  const taints = [...kept, { key: "storage", effect }];
  const patch = nodeMetadataPatch(
    config,
    nodeWith({}, [declaredTaint], ownerAnnotations("[]", keys)),
  );
  expect(patch).toHaveProperty("spec.taints", taints);
  expect(nodeMetadataPatch(config, nodeWith({}, taints))).toBeUndefined();
});

test("unreadable annotations remove nothing", () => {
  expect(
    nodeMetadataPatch(empty, nodeWith({ a: "" }, [declaredTaint], ownerAnnotations("[a", "{}"))),
  ).toBeUndefined();
});
