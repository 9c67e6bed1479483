/** When a config that has failed verification is rolled back. */
import { describe, expect, test } from "vitest";
import { decideRollback, type FailedConfig } from "../../../../lib/rollout/health/rollback.ts";
import type { Condition } from "../../../../lib/rollout/model/conditions.ts";
import { faultOf, faultsWith, nodeFault, outcomesOf } from "./conditions.ts";

const kubelet = nodeFault("n1", "ServiceHealthy", "kubelet");
const kubeletLoop = nodeFault("n1", "ComponentsStart", "kubelet");
const extension = nodeFault("n1", "ServiceRunning", "ext-ups");
const apiServer = nodeFault("n1", "ApiServerReady", "kube-apiserver");
const volume = nodeFault("n1", "OsSettingEffective", "volume/data");

const snapshotWith = (...faults: Condition[]) => ({ bootId: "1", configId: "old", faults });

/** Decides about n1, which by default was healthy before its change. */
const decide = (faults: Condition[], differences: Partial<FailedConfig> = {}) =>
  decideRollback({
    hostname: "n1",
    before: snapshotWith(),
    previousConfigId: "old",
    faults,
    wasApiDown: false,
    isOnlyControlPlaneNode: false,
    mayNotBoot: false,
    ...differences,
  });

const [back, noEvidence, broken] = ["roll-back", "not-this-node", "was-broken"] as const;

describe("a condition that is True, False, Unknown or absent after the change", () => {
  const onlyIfFalse = [noEvidence, back, noEvidence, noEvidence];
  const never = [noEvidence, noEvidence, noEvidence, noEvidence];
  const isOnly = { isOnlyControlPlaneNode: true };

  test.each<[string, Condition, Partial<FailedConfig>, string[]]>([
    ["a service", extension, {}, onlyIfFalse],
    ["one of several API servers", apiServer, {}, onlyIfFalse],
    ["the only API server", apiServer, isOnly, [noEvidence, back, back, noEvidence]],
    ["the Node of the only control plane node", nodeFault("n1", "NodeReady"), isOnly, onlyIfFalse],
    [
      "the node's etcd member",
      faultOf({ kind: "etcd member", name: "n1" }, "EtcdMemberHealthy"),
      {},
      onlyIfFalse,
    ],
    ["another node", nodeFault("n2", "EtcdLinkOpen"), {}, never],
    [
      "the cluster",
      faultOf({ kind: "control plane", name: "kube-scheduler" }, "LeaderElected"),
      {},
      never,
    ],
    [
      "a crash loop on a broken node",
      kubeletLoop,
      { before: snapshotWith(kubelet) },
      [broken, back, broken, broken],
    ],
  ])("%s", (_, condition, differences, expected) => {
    expect(outcomesOf((input) => decide(faultsWith(condition, input), differences))).toEqual(
      expected,
    );
  });
});

describe("a condition that was True, False, Unknown or absent before the change", () => {
  const always = [back, back, back, back];

  test.each<[string, Condition, Condition, string[]]>([
    ["the condition that has failed", extension, extension, [back, noEvidence, noEvidence, back]],
    ["the same of another part", nodeFault("n1", "ServiceRunning", "ext-other"), extension, always],
    [
      "another of the same part",
      nodeFault("n1", "ControllerHealthy", "ext-ups"),
      extension,
      always,
    ],
    ["an essential service", kubelet, extension, [back, broken, back, back]],
    ["an API server, which one lost request can fail", apiServer, extension, always],
    ["a service that is now in a crash loop", kubelet, kubeletLoop, always],
    ["that crash loop", kubeletLoop, kubeletLoop, [back, broken, noEvidence, back]],
    [
      "a pod that is now in a crash loop",
      nodeFault("n1", "StaticPodReady", "kube-apiserver"),
      nodeFault("n1", "ComponentsStart", "kube-apiserver"),
      [back, broken, noEvidence, back],
    ],
  ])("%s", (_, earlier, fault, expected) => {
    expect(
      outcomesOf((input) =>
        decide([fault], { before: snapshotWith(...faultsWith(earlier, input)) }),
      ),
    ).toEqual(expected);
  });

  test.each([
    ["counts as True if the change edits its part", "volume/data", always],
    ["still counts if it edits another part", "volume/logs", [back, noEvidence, noEvidence, back]],
  ])("%s", (_, part, expected) => {
    const beforeWith = (faults: Condition[]) => ({ ...snapshotWith(...faults), edited: [part] });
    expect(
      outcomesOf((input) => decide([volume], { before: beforeWith(faultsWith(volume, input)) })),
    ).toEqual(expected);
  });
});

test("an old fault beside a new one does not prevent the rollback", () => {
  const before = snapshotWith(extension);
  expect(decide([extension, volume], { before })).toBe(back);
});

test("a new crash loop rolls a broken node back, whatever else has failed", () => {
  expect(decide([extension, kubeletLoop], { before: snapshotWith(kubelet) })).toBe(back);
});

test.each<[string, Partial<FailedConfig>, string]>([
  ["during an outage", { wasApiDown: true }, "api-was-down"],
  ["during an outage, without a record", { wasApiDown: true, before: undefined }, "api-was-down"],
  ["without a record of the node's health", { before: undefined }, "was-unverified"],
  ["whose record is of another config", { previousConfigId: "other" }, "was-unverified"],
])("a change %s is not rolled back", (_, differences, expected) => {
  expect(decide([kubeletLoop], differences)).toBe(expected);
});
