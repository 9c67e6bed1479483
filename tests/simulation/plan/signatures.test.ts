/** Talos's recommended signature policy rejects the unsigned image of the test pods. */

import { expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { previewText, smallCluster } from "../support/helpers.ts";

const busyBox = "registry.k8s.io/e2e-test-images/busybox";
const advice = `{ image: ${busyBox}, skip: true }`;
const signed = (image: string) => ({ image, keyless: { issuer: "a", subject: "b" } });
const skipped = { image: busyBox, skip: true };
const policy = (...rules: object[]) => ({
  apiVersion: "v1alpha1",
  kind: "ImageVerificationConfig",
  rules,
});
const oneLine = (text: string) => text.replace(/\s+/g, " ");

test.each([
  ["the recommended rule", [signed("registry.k8s.io/*")], true],
  ["a rule that denies all images", [{ image: "*", deny: true }], true],
  ["the exception below that rule", [signed("registry.k8s.io/*"), skipped], true],
  ["the exception above that rule", [skipped, signed("registry.k8s.io/*")], false],
  ["rules for other images", [signed("registry.k8s.io/kube-*"), signed("ghcr.io/*")], false],
])("whether a new cluster's preview names the rule to add, with %s", async (_, rules, warns) => {
  const sim = new Simulation({ controlPlane: 1, patches: [policy(...rules)] });
  expect(oneLine(await previewText(sim)).includes(advice)).toBe(warns);
});

test("a running cluster is only warned before a change, and the stop repeats the rule", async () => {
  const sim = await smallCluster({ patches: [policy(signed("registry.k8s.io/*"))] });
  sim.cluster.probePods.hasBusyBox = () => false;
  expect(await previewText(sim)).not.toContain("ImageVerificationConfig");
  sim.stack.talosVersion = "v1.14.2";
  expect(oneLine(await previewText(sim))).toContain(advice);
  expect(oneLine(String((await sim.up()).error))).toContain(advice);
});
