/** When the `repair` step leaves a failing node, and goes on to the next node. */
import { expect, test } from "vitest";
import { mayComeFromOtherNode } from "../../../../lib/rollout/health/between-nodes.ts";
import { severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import { mayPostpone } from "../../../../lib/rollout/health/postpone.ts";
import { emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { faultsWith, nodeFault } from "./conditions.ts";

const faults = {
  DNS: nodeFault("w2", "NamesResolve", "cluster-dns"),
  "pod start": nodeFault("w2", "PodStarts", "pod-start"),
  readiness: nodeFault("w2", "NodeReady"),
  etcd: nodeFault("w2", "ServiceHealthy", "etcd"),
  kubelet: nodeFault("w2", "ServiceHealthy", "kubelet"),
};

const change = (hostname: string, from: string, to: string) =>
  ({ hostname, kind: "config", replaced: [from], set: [to] }) as const;

// biome-ignore format: a table
test.each([
  // w2 gets and loses    since            next node  postponed
  ["old",   "DNS",       "before",        "w1",      true],
  ["old",   "DNS",       "now",           "w1",      true],
  ["old",   "DNS",       "before",        "none",    true],
  ["old",   "pod start", "before",        "w1",      true],
  ["old",   "pod start", "now",           "w1",      false],
  ["old",   "readiness", "before",        "w1",      true],
  ["old",   "readiness", "now",           "w1",      false],
  ["old",   "readiness", "a first try",   "w1",      false],
  ["old",   "readiness", "before",        "w3",      false],
  ["old",   "readiness", "before",        "none",    false],
  ["old",   "kubelet",   "before",        "w1",      true],
  ["fixed", "DNS",       "before",        "w1",      true],
  ["fixed", "DNS",       "now",           "w1",      false],
  ["fixed", "readiness", "before",        "w1",      true],
  ["fixed", "kubelet",   "before",        "w1",      false],
  ["bad",   "DNS",       "before",        "w1",      false],
] as const)("the %s value, without %s since %s, followed by %s: %s", (value, name, since, next, expected) => {
  const last = change("w2", "bad", value);
  const changes = [
    change("w1", "old", "bad"),
    change("w2", "old", "bad"),
    ...(since === "a first try" ? [last] : []),
    { ...last, earlierRegressions: severitiesOf(since === "now" ? [] : [faults[name]]) },
  ];
  const repairedNext = next === "none" ? [] : [next];
  const repair = { hostname: "w2", faults: [faults[name]], isAsBefore: false, wasUnverified: false, hasRebooted: false, repairedNext };
  expect(mayPostpone({ ...emptyBaseline(0), changes }, repair)).toBe(expected);
});

test.each(["True", "False", "Unknown", "absent"] as const)(
  "only a False condition shows that a node is cut off: %s",
  (status) => {
    for (const fault of [faults.DNS, faults.readiness, faults.etcd])
      expect(mayComeFromOtherNode(faultsWith(fault, status))).toBe(status === "False");
  },
);

test.each([
  ["a failing controller", true, nodeFault("w2", "ControllerHealthy", "k8s.NodeApplyController")],
  ["an outdated Node", true, nodeFault("w2", "NodeRegistered")],
  ["one failed health check", true, { ...faults.kubelet, reason: "JustFailed" }],
  ["a stopped kubelet", false, faults.kubelet],
  ["an etcd that exits", false, { ...faults.etcd, reason: "Exited" }],
  ["a lost disk", false, nodeFault("w2", "HardwarePresent", "disk/a")],
  ["no answer", false, { ...nodeFault("w2", "Reachable"), status: "Unknown" as const }],
])("a NotReady node with %s may be another node's victim: %s", (_, expected, fault) => {
  expect(mayComeFromOtherNode([faults.readiness, fault])).toBe(expected);
});
