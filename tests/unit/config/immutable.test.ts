import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { unchangeable } from "../../../config/immutable.ts";

const endpoint = "https://10.0.0.8:6443";
const yaml = (...documents: object[]) =>
  documents.map((document) => stringify(document)).join("---\n");
/** The same cluster in the form of a contract up to v1.13, and in that of v1.14. */
const older = ({ pods = "10.244.0.0/16", at = endpoint, extraArgs = {}, key = "a" } = {}) =>
  yaml({
    machine: { type: "controlplane" },
    cluster: {
      ...{
        controlPlane: { endpoint: at },
        network: { podSubnets: [pods] },
        apiServer: { extraArgs },
      },
      secretboxEncryptionSecret: `${key.repeat(43)}=`,
    },
  });
const newer = ({ pods = "10.244.0.0/16", at = endpoint, accepted = {}, keys = ["a"] } = {}) =>
  yaml(
    { machine: { type: "controlplane" } },
    { kind: "KubeClusterConfig", endpoint: at },
    { kind: "KubeNetworkConfig", podSubnets: [pods] },
    { kind: "KubeServiceAccountConfig", issuer: { issuerURL: at }, accepted },
    {
      kind: "KubeEtcdEncryptionConfig",
      config: {
        resources: [{ providers: keys.map((key) => ({ secretbox: `${key.repeat(43)}=` })) }],
      },
    },
  );

test("the same settings in another form are no change", () => {
  expect(unchangeable(older(), newer())).toEqual([]);
});

test("what changes is told with both values, and the file that has the new one", () => {
  const [problem, ...others] = unchangeable(newer(), newer({ pods: "10.42.0.0/16" }), {
    fileWith: (value) => `the file with ${value}`,
  });
  expect(problem).toMatch(
    /^pods keep their subnet.* It is 10\.244\.0\.0\/16, and 10\.42\.0\.0\/16 is declared in the file with 10\.42\.0\.0\/16$/,
  );
  expect(others).toEqual([]);
});

describe("the tokens of pods", () => {
  const at = "https://10.0.0.9:6443";

  test("name the old endpoint, and a patch is printed that has them accepted", () => {
    const [problem = ""] = unchangeable(newer(), newer({ at }));
    expect(problem).toContain(`accepted: {issuers: ["${endpoint}"]`);
    expect(unchangeable(newer(), newer({ at, accepted: { issuers: [endpoint] } }))).toEqual([]);
  });

  test("up to contract v1.13 the old endpoint stays the issuer", () => {
    expect(unchangeable(older(), older({ at }))).toEqual([
      expect.stringContaining(`service-account-issuer: "${endpoint}"`),
    ]);
    expect(
      unchangeable(older(), older({ at, extraArgs: { "service-account-issuer": endpoint } })),
    ).toEqual([]);
  });
});

test("the key by which Secrets are encrypted may get a successor, and never goes at once", () => {
  expect(unchangeable(older(), older({ key: "b" }))).toEqual([
    expect.stringContaining("Kubernetes has encrypted its Secrets by the old key"),
  ]);
  expect(unchangeable(newer(), newer({ keys: ["b", "a"] }))).toEqual([]);
  expect(unchangeable(newer({ keys: ["b", "a"] }), newer({ keys: ["b"] }))).toEqual([]);
});

test.each([
  [
    "cluster: { network: { serviceSubnets: [%s] } }",
    "10.96.0.0/12",
    "10.43.0.0/16",
    /Services keep their subnet/,
  ],
  [
    "cluster: { network: { dnsDomain: %s } }",
    "cluster.local",
    "home.arpa",
    /Services keep their domain/,
  ],
  [
    "cluster: { controllerManager: { extraArgs: { %s } } }",
    "",
    "node-cidr-mask-size: '25'",
    /size of their subnets/,
  ],
  ["cluster: { apiServer: { extraArgs: { %s } } }", "", "etcd-prefix: /new", /its place in etcd/],
  [
    "{ kind: VolumeConfig, name: EPHEMERAL, %s }",
    "",
    "encryption: { provider: luks2 }",
    /EPHEMERAL is encrypted, or not/,
  ],
])("%s is immutable", (template, before, after, reason) => {
  expect(unchangeable(template.replace("%s", before), template.replace("%s", after))).toEqual([
    expect.stringMatching(reason),
  ]);
});
