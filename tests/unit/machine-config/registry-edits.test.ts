import { expect, test } from "vitest";
import { findTouchedRegistries, registryOf } from "../../../lib/machine-config/registry-edits.ts";

test.each([
  ["nginx:1", "docker.io"],
  ["library/nginx@sha256:00", "docker.io"],
  ["ghcr.io/owner/app:1", "ghcr.io"],
  ["cache:5000/app", "cache:5000"],
  ["localhost/app", "localhost"],
])("%s comes from %s", (image, registry) => {
  expect(registryOf(image)).toBe(registry);
});

const document = (kind: string, name: string, fields: object) =>
  JSON.stringify({ apiVersion: "v1alpha1", kind, name, ...fields });
const mirror = (name: string, host: string) =>
  document("RegistryMirrorConfig", name, { endpoints: [{ url: `https://${host}` }] });
const login = (name: string) => document("RegistryAuthConfig", name, { password: "a" });
const cri = (content: string) => document("CRICustomizationConfig", "own", { content });
const all = ["docker.io", "ghcr.io", "quay.io"];

test.each([
  ["a login", login("quay.io"), ["quay.io"]],
  ["a login for Docker Hub's host", login("registry-1.docker.io"), ["docker.io"]],
  ["a login for a mirror", login("cache.example"), ["ghcr.io"]],
  ["a mirror for everything", mirror("*", "other.example"), all],
  ["a trusted root", document("TrustedRootsConfig", "own", { certificates: "a" }), all],
  ["a login in containerd's config", cri('[registry.configs."quay.io".auth]'), ["quay.io"]],
  ["a name server", document("ResolverConfig", "", { nameservers: [{ address: "a" }] }), all],
  ["a proxy", document("EnvironmentConfig", "", { variables: { HTTPS_PROXY: "a" } }), all],
  ["another variable", document("EnvironmentConfig", "", { variables: { DEBUG: "a" } }), []],
  ["another setting of containerd", cri("discard_unpacked_layers = false"), []],
])("%s touches the right registries", (_, added, touched) => {
  const active = mirror("ghcr.io", "cache.example");
  const isTouched = findTouchedRegistries(active, `${active}\n---\n${added}`);
  expect(all.filter((registry) => isTouched?.(registry))).toEqual(touched);
});
