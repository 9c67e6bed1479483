/** Tests the detection of machine config changes that would break a running cluster. */

import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import {
  findClusterMismatches,
  findImmutableChanges,
  rotatableSecrets,
} from "../../../lib/machine-config/immutable.ts";

const endpoint = "https://10.0.0.8:6443";
const yaml = (...documents: object[]) =>
  documents.map((document) => stringify(document)).join("---\n");
/** The same cluster with v1alpha1 keys, and with the documents of Talos 1.14. */
const legacyConfig = ({ pods = "10.244.0.0/16", key = "a" } = {}) =>
  yaml({
    machine: { type: "controlplane" },
    cluster: {
      controlPlane: { endpoint },
      network: { podSubnets: [pods] },
      secretboxEncryptionSecret: `${key.repeat(43)}=`,
    },
  });
const documentConfig = ({ pods = "10.244.0.0/16", url = endpoint, keys = ["a"] } = {}) =>
  yaml(
    { machine: { type: "controlplane" } },
    { kind: "KubeClusterConfig", endpoint: url },
    { kind: "KubeNetworkConfig", podSubnets: [pods] },
    { kind: "KubeServiceAccountConfig", issuer: { issuerURL: url } },
    {
      kind: "KubeEtcdEncryptionConfig",
      config: {
        resources: keys.map((key) => ({
          resources: ["secrets"],
          providers: [{ secretbox: { keys: [{ name: "key2", secret: `${key.repeat(43)}=` }] } }],
        })),
      },
    },
  );

test("moving settings to Talos 1.14 documents is not a change", () => {
  expect(findImmutableChanges(legacyConfig(), documentConfig())).toEqual([]);
});

test("members may differ in a token only if that is ignored", () => {
  const config = (token: string) => yaml({ machine: { token } });
  expect(findClusterMismatches(config("a"), config("b"))).toEqual(["machine.token"]);
  expect(findClusterMismatches(config("a"), config("b"), rotatableSecrets)).toEqual([]);
});

test("a CA is compared by its content, not by its encoding", () => {
  const pem = (body: string) => `-----BEGIN CERTIFICATE-----\n${body}\n`;
  const legacy = yaml({ cluster: { ca: { crt: btoa(pem("a")) } } });
  const document = (cert: string) => yaml({ kind: "KubeAPIServerCAConfig", issuingCA: { cert } });
  expect(findImmutableChanges(legacy, document(pem("a")))).toEqual([]);
  expect(findImmutableChanges(legacy, document(pem("b")))).toHaveLength(1);
});

test("the message names both values and the patch file", () => {
  const [problem, ...others] = findImmutableChanges(
    documentConfig(),
    documentConfig({ pods: "10.42.0.0/16" }),
    {
      fileWith: (value) => `the file with ${value}`,
    },
  );
  expect(problem?.message).toMatch(/^the pod subnets cannot change/);
  expect(problem?.message).toContain(
    "It is 10.244.0.0/16, and 10.42.0.0/16 is declared in the file with 10.42.0.0/16",
  );
  expect(others).toEqual([]);
});

test("a new endpoint is refused on the control plane, whose tokens it would reject", () => {
  const declared = documentConfig({ url: "https://10.0.0.9:6443" });
  expect(findImmutableChanges(documentConfig(), declared)).toMatchObject([
    { check: "token-issuer" },
  ]);
  const asWorker = (config: string) => config.replace("controlplane", "worker");
  expect(findImmutableChanges(asWorker(documentConfig()), asWorker(declared))).toEqual([]);
});

describe("a node that has missed a rotation of the Kubernetes CA", () => {
  const config = (type: string, crt: string) =>
    yaml({ machine: { type }, cluster: { ca: { crt } } });

  test("leads to the steps that finish the rotation, on the control plane", () => {
    const refusals = findImmutableChanges(config("controlplane", "a"), config("controlplane", "b"));
    expect(refusals[0]?.message).toContain("rotate-credentials.md#finish-a-rotation");
  });

  test("gets the new CA, if it is a worker", () => {
    expect(findImmutableChanges(config("worker", "a"), config("worker", "b"))).toEqual([]);
  });
});

test("the encryption key of Secrets can be rotated, but not replaced in one step", () => {
  expect(findImmutableChanges(legacyConfig(), legacyConfig({ key: "b" }))).toMatchObject([
    { check: "encryption-key" },
  ]);
  expect(findImmutableChanges(documentConfig(), documentConfig({ keys: ["b", "a"] }))).toEqual([]);
  expect(
    findImmutableChanges(documentConfig({ keys: ["b", "a"] }), documentConfig({ keys: ["b"] })),
  ).toEqual([]);
});

test.each([
  [
    "cluster: { network: { serviceSubnets: [%s] } }",
    "10.96.0.0/12",
    "10.43.0.0/16",
    /Service subnets cannot change/,
  ],
  [
    "cluster: { network: { dnsDomain: %s } }",
    "cluster.local",
    "home.arpa",
    /DNS domain cannot change/,
  ],
  [
    "cluster: { controllerManager: { extraArgs: { %s } } }",
    "",
    "node-cidr-mask-size: '25'",
    /node-cidr-mask-size cannot change/,
  ],
  [
    "cluster: { apiServer: { extraArgs: { %s } } }",
    "",
    "etcd-prefix: /new",
    /etcd-prefix cannot change/,
  ],
])("%s is immutable", (template, before, after, reason) => {
  expect(
    findImmutableChanges(template.replace("%s", before), template.replace("%s", after)),
  ).toEqual([{ check: "immutable-setting", message: expect.stringMatching(reason) }]);
});

test("another spelling of an IPv6 subnet is not a change", () => {
  expect(
    findImmutableChanges(
      legacyConfig({ pods: "FD00:0::/56" }),
      documentConfig({ pods: "fd00::/56" }),
    ),
  ).toEqual([]);
});

const secretbox = { secretboxEncryptionSecret: `${"a".repeat(43)}=` };

test.each([
  (key?: string) => yaml({ cluster: { aescbcEncryptionSecret: key, ...secretbox } }),
  (secret?: string) =>
    yaml({
      kind: "KubeEtcdEncryptionConfig",
      config: {
        resources: [
          {
            resources: ["secrets"],
            providers: [
              { secretbox: { keys: [{ secret: "a" }] } },
              { aescbc: { keys: [{ secret }] } },
            ],
          },
        ],
      },
    }),
])("a secondary AES-CBC key is replaced or dropped only with consent (%#)", (config) => {
  const allow = ["rotate/secrets.aescbcencryptionsecret"];
  const active = config(`${"b".repeat(43)}=`);
  for (const declared of [config(`${"c".repeat(43)}=`), config()]) {
    expect(findImmutableChanges(active, declared)).toMatchObject([{ check: "changed-secret" }]);
    expect(findImmutableChanges(active, declared, { allow })).toEqual([]);
  }
});
