/** An import takes the secret values out of an inline manifest, and leaves the rest in git. */

import { expect, test } from "vitest";
import { checkRebuild } from "../../../../lib/releases/rebuild/check.ts";
import { doc, expectFaithfulImport, installer, nodeConfig } from "./helpers.ts";

const manifest = `apiVersion: v1
kind: Secret
metadata: { name: cni-ca, namespace: kube-system }
data: { ca.key: cGxhbnRlZC1vbmU= }
stringData:
  quoted: "planted \\"two\\""
  block: |
    planted-three
      planted-$&-four
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: cilium, namespace: kube-system }
spec:
  template:
    spec:
      containers:
        - image: registry.example/cilium:1
          args: [--api-key, planted-five]
          env:
            - name: TOKEN
              value: planted-six
      volumes: [{ name: cni, hostPath: { path: /etc/cni/net.d } }]
`;

const inLegacyKey = (contents: string) => ({
  cluster: { network: { cni: { name: "none" } }, inlineManifests: [{ name: "cni", contents }] },
});

test.each([
  ["v1.13", [inLegacyKey(manifest), { machine: { install: { image: installer() } } }]],
  [
    "v1.14",
    [
      doc("KubeFlannelCNIConfig", { $patch: "delete" }),
      doc("KubeInlineManifestConfig", { name: "cni", manifest }),
    ],
  ],
])("with the contract %s, a CNI stays in git without its secrets", async (contract, patches) => {
  const configs = [await nodeConfig("c1", contract, ...patches)];
  const { files, values, declared, root } = await expectFaithfulImport({
    configs,
    talosVersion: "v1.14.1",
  });
  const committed = [...files.values()].join("");
  expect(committed).toMatch(/^ +kind: DaemonSet$/m);
  expect(committed).not.toMatch(/planted|cGxhbnRlZC1vbmU/);
  expect(values.size).toBe(5);
  expect(declared.warnings.join()).not.toContain("looks like a secret");
  expect((await checkRebuild(root, declared)).summary).toContain("install your apps yourself");
});
