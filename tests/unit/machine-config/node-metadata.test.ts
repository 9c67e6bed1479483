/**
 * Tests the patch that gives a Node the labels and taints in its machine config. A key is "owned"
 * if Talos's annotations list it as coming from that config.
 */
import { expect, test } from "vitest";
import { type NodeObject, nodeMetadataPatch } from "../../../lib/machine-config/node-metadata.ts";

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

test.each([
  ["the v1alpha1 document", declaredConfig],
  ["flow style", `machine: { nodeLabels: { ${role} }, nodeTaints: { storage: true:NoSchedule } }`],
  [
    "a KubeNodeConfig",
    `${emptyConfig}---\nkind: KubeNodeConfig\n` +
      `labels: { ${role} }\ntaints: { storage: true:NoSchedule }`,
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
    nodeMetadataPatch(declaredConfig, nodeWith({ [role]: "" }, [declaredTaint, foreignTaint])),
  ).toBeUndefined();
  expect(nodeMetadataPatch(emptyConfig, { metadata: {} })).toBeUndefined();
});

test("removes owned keys that are no longer declared, except for extension labels", () => {
  const annotations = ownerAnnotations(JSON.stringify([extension, role, "gone"]), '["storage"]');
  const node = nodeWith(
    { [role]: "", [extension]: "v1", other: "x" },
    [declaredTaint, foreignTaint],
    annotations,
  );
  expect(nodeMetadataPatch(emptyConfig, node)).toEqual({
    metadata: {
      resourceVersion: "7",
      labels: { [role]: null },
      annotations: ownerAnnotations(`["${extension}"]`, null),
    },
    spec: { taints: [foreignTaint] },
  });
});

test("a labels-only patch omits resourceVersion, so it cannot conflict", () => {
  expect(nodeMetadataPatch(declaredConfig, nodeWith({}, [declaredTaint]))).toEqual({
    metadata: { labels: { [role]: "" }, annotations: expect.anything() },
  });
});

test.each([
  ["replaces an owned taint's effect", "NoExecute", '["storage"]', []],
  ["keeps an unowned taint with the same key", "NoExecute", "[]", [declaredTaint]],
  ["never repeats a key and effect", "NoSchedule", "[]", []],
])("%s", (_, effect, ownedKeys, kept) => {
  const config = `machine: { nodeTaints: { storage: ${effect} } }`;
  const taints = [...kept, { key: "storage", effect }];
  const patch = nodeMetadataPatch(
    config,
    nodeWith({}, [declaredTaint], ownerAnnotations("[]", ownedKeys)),
  );
  expect(patch).toHaveProperty("spec.taints", taints);
  expect(nodeMetadataPatch(config, nodeWith({}, taints))).toBeUndefined();
});

test("unreadable annotations remove nothing", () => {
  expect(
    nodeMetadataPatch(
      emptyConfig,
      nodeWith({ a: "" }, [declaredTaint], ownerAnnotations("[a", "{}")),
    ),
  ).toBeUndefined();
});
