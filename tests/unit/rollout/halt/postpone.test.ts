/** When the `repair` step leaves a failing node, and goes on to the next node. */
import { expect, test } from "vitest";
import { type FailingRepair, mayPostpone } from "../../../../lib/rollout/halt/postpone.ts";
import { severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import { type Baseline, emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { nodeFault } from "../health/conditions.ts";

const faults = {
  DNS: nodeFault("w2", "NamesResolve", "cluster-dns"),
  "pod start": nodeFault("w2", "PodStarts", "pod-start"),
  readiness: nodeFault("w2", "NodeReady"),
  kubelet: nodeFault("w2", "ServiceHealthy", "kubelet"),
};

const change = (hostname: string, from: string, to: string) =>
  ({ hostname, kind: "config", replaced: [from], set: [to] }) as const;

// biome-ignore format: a table
test.each([
  // w2 gets and loses    since            next node  postponed
  ["old",   "DNS",       "before",        "w1",      true],
  ["old",   "DNS",       "now",           "w1",      false],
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
  const repair = { hostname: "w2", faults: [faults[name]], isAsBefore: false, wasUnverified: false, repairedNext };
  expect(mayPostpone({ ...emptyBaseline(0), changes }, repair)).toBe(expected);
});

const defaults = { hostname: "w2", isAsBefore: false, wasUnverified: false, repairedNext: ["w1"] };
const edits = [change("w1", "old", "bad"), change("w2", "old", "bad")];
const undo = { changes: [...edits, change("w2", "bad", "old")] };
const undoAfterLoss = { ...undo, hasLostConnection: true };
const { DNS, readiness, kubelet } = faults;
const justFailed = { ...kubelet, reason: "JustFailed" };
const etcd = nodeFault("w2", "ServiceHealthy", "etcd");
const rendering = nodeFault("w2", "ControllerHealthy", "k8s.RenderConfigsStaticPodController");
const beforeDowngrade = { isAsBefore: true, repairedNext: [], downgradedNext: ["w1"] };

// biome-ignore format: a table
test.each<[string, Partial<Baseline>, Partial<FailingRepair>, boolean]>([
  ["an undo that loses DNS, after a lost connection", undoAfterLoss, { faults: [DNS] }, true],
  ["an undo that loses DNS, after a release", { ...undo, open: [{ kind: "all probes" }] }, { faults: [DNS] }, false],
  ["the first undo, if it also loses its kubelet", undoAfterLoss, { faults: [DNS, kubelet] }, false],
  ["the first undo without a fault", undoAfterLoss, { faults: [] }, false],
  ["an edit that loses DNS, after a lost connection", { changes: edits, hasLostConnection: true }, { faults: [DNS] }, false],
  ["an undo with one failed health check", undo, { faults: [justFailed] }, true],
  ["an undo after two edits, and a lost connection", { ...undoAfterLoss, changes: [...edits, change("w2", "bad", "worse"), change("w2", "worse", "old")] }, { faults: [DNS] }, true],
  ["an unverified edit that is cut off", { changes: edits }, { faults: [readiness], wasUnverified: true }, true],
  ["an unverified edit with a fault of its own", { changes: edits }, { faults: [kubelet], wasUnverified: true }, false],
  ["an unverified undo that is cut off", undo, { faults: [readiness], wasUnverified: true }, false],
  ["an unverified edit without etcd", { changes: edits }, { faults: [etcd], wasUnverified: true }, true],
  ["that edit, if it also keeps the pods from being rendered", { changes: edits }, { faults: [etcd, rendering], wasUnverified: true }, false],
  ["a NotReady node before a downgrade of Kubernetes", undo, { ...beforeDowngrade, faults: [readiness] }, true],
  ["a node without etcd before that downgrade", undo, { ...beforeDowngrade, faults: [etcd] }, false],
  ["a node that is as before", { changes: [] }, { faults: [DNS], isAsBefore: true }, true],
  ["that node, if more than a probe fails", { changes: [] }, { faults: [DNS, readiness], isAsBefore: true }, false],
  ["an undo that another node's edit follows", { ...undoAfterLoss, changes: [...undo.changes, change("w3", "old", "bad")] }, { faults: [DNS] }, true],
])("whether %s is postponed", (_, fields, repair, expected) => {
  const baseline = { ...emptyBaseline(0), ...fields };
  expect(mayPostpone(baseline, { ...defaults, faults: [], ...repair })).toBe(expected);
});
