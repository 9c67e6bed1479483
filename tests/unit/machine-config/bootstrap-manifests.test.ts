import { expect, test } from "vitest";
import {
  bootstrapManifests,
  isManifestChange,
} from "../../../lib/machine-config/bootstrap-manifests.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";

test("lists the manifests that Talos deploys by default", () => {
  const config = "cluster: { network: { dnsDomain: cluster.local } }";
  expect(bootstrapManifests(config)).toEqual(["Flannel", "kube-proxy", "CoreDNS"]);
});

test("lists inline and external manifests, without the credentials in their URLs", () => {
  const config = `
cluster:
  network: { cni: { name: custom, urls: ["https://me:secret@a.example/secret/cni.yaml?secret"] } }
  proxy: { disabled: true }
  coreDNS: { disabled: true }
  extraManifests: [https://b.example/secret, secret]
  inlineManifests: [{ name: pantry, contents: secret }]`;
  expect(bootstrapManifests(config)).toEqual([
    "cni.yaml from a.example",
    "a manifest from b.example",
    "an external manifest",
    "pantry",
  ]);
});

test("lists the manifest documents of Talos 1.14", () => {
  const config = [
    "{ kind: KubeProxyConfig, enabled: false }",
    "{ kind: KubeCoreDNSConfig, enabled: false }",
    "{ kind: KubeInlineManifestConfig, name: pantry, manifest: x }",
    "{ kind: KubeExternalManifestConfig, name: crds, url: https://a.example }",
  ].join("\n---\n");
  expect(bootstrapManifests(config)).toEqual(["pantry", "crds"]);
});

test.each([
  ["cluster: { inlineManifests: [{ name: a, contents: OLD }] }", true],
  ["cluster: { proxy: { mode: OLD } }", true],
  ["{ kind: KubeInlineManifestConfig, name: a, manifest: OLD }", true],
  ["cluster: { network: { dnsDomain: OLD } }", false],
])("an edit of %s is a manifest change: %s", (config, expected) => {
  const changes = changesBetween(config, config.replace("OLD", "NEW"));
  expect(changes.map(isManifestChange)).toEqual([expected]);
});
