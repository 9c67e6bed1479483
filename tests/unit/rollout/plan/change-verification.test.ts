/** The decisions of how a change is gated, sent, verified and rolled back. */
import { expect, test } from "vitest";
import { changedPathsOf, changesBetween } from "../../../../lib/machine-config/parse.ts";
import {
  type AppliedConfig,
  type BeforeChange,
  isOnlyWorse,
  selectDelivery,
  selectDisruption,
  selectGating,
  selectPatience,
  selectRebootVerification,
  selectRollback,
  selectRollbackRule,
  selectVerification,
} from "../../../../lib/rollout/health/verification.ts";

type Before = Partial<BeforeChange>;

/** A healthy worker, with these differences. */
const worker = (differences: Before): BeforeChange => ({
  role: "worker",
  api: "ready",
  mayHaveJoined: true,
  hadProblems: false,
  wasUnverified: false,
  ...differences,
});

const failuresOf = (components: readonly string[] | undefined) =>
  components?.map((component) => ({ component }));

test.each([
  ["restart", { role: "controlplane" }, "restart"],
  ["restart", { role: "controlplane", api: "down" }, "outage"],
  ["reboot", { role: "controlplane", api: "down" }, "outage"],
  ["live", { role: "controlplane", api: "down" }, "live"],
  ["reboot", { role: "controlplane", api: "unknown" }, "reboot"],
  ["reboot", { api: "down" }, "reboot"],
] as const)("a %s edit of %j passes the gates of %s", (mode, before, expected) => {
  expect(selectDisruption(mode, worker(before))).toBe(expected);
});

test.each([
  ["reboot", {}, [], "gated-and-recorded"],
  ["live", {}, ["lease"], "gated-and-recorded"],
  ["upgrade", { mayHaveJoined: false }, [], "ungated"],
  ["upgrade", { mayHaveJoined: false, api: "down" }, [], "ungated"],
  ["live", { api: "unknown" }, [], "gated-only"],
  ["outage", { api: "down" }, [], "gated-only"],
  ["reboot", { api: "unknown" }, ["lease"], "gated-only"],
  ["reboot", { api: "unknown" }, ["halt"], "postponed"],
  ["restart", { api: "down" }, [], "postponed"],
  ["upgrade", { api: "down" }, [], "postponed"],
] as const)("%s of %j, skipping %j, is %s", (disruption, before, skipped, expected) => {
  expect(selectGating(disruption, worker(before), skipped)).toBe(expected);
});

const running = { active: "machine: { type: worker }", talosVersion: "v1.13.0" };

test.each([
  ["live", false, "apply"],
  ["restart", false, "apply"],
  ["restart", true, "try"],
  ["reboot", false, "stage-and-reboot"],
  ["reboot", true, "try-then-reboot"],
] as const)("a %s edit with tryFirst %s is sent by %s", (mode, tryFirst, method) => {
  expect(selectDelivery({ mode, tryFirst }, running, running.active).method).toBe(method);
});

test("only the part that needs no reboot is tried", () => {
  const config = "machine: { type: worker, env: { A: b }, network: { nameservers: [1.1.1.1] } }";
  const delivery = selectDelivery({ mode: "reboot", tryFirst: true }, running, config);
  const tried = "livePart" in delivery ? delivery.livePart : running.active;
  expect(changedPathsOf(changesBetween(tried, config))).toEqual(["machine.env.A"]);
});

test.each<[Partial<AppliedConfig>, Before, string]>([
  [{}, {}, "full"],
  [{}, { hadProblems: true }, "full"],
  [{}, { api: "down" }, "full"],
  [{ wasBroken: true }, {}, "full"],
  [{ wasBroken: true }, { hadProblems: true }, "no-new-problems"],
  [{ wasBroken: true }, { hadProblems: true, role: "controlplane" }, "full"],
  [{ wasBroken: true, mode: "reboot" }, { hadProblems: true }, "full"],
  [{ hasJoined: false, mode: "reboot" }, { wasUnverified: true }, "config-only"],
  [{ hasJoined: true }, { mayHaveJoined: false }, "full"],
  [{ isHarmless: true }, {}, "full"],
  [{ isHarmless: true }, { hadProblems: true }, "config-with-warnings"],
  [{ isHarmless: true }, { api: "unknown" }, "config-with-warnings"],
  [{ isHarmless: true }, { hadProblems: true, wasUnverified: true }, "full"],
  [{ isHarmless: true, followsUpgrade: true }, { hadProblems: true }, "full"],
  [{ isHarmless: true, mode: "reboot" }, { hadProblems: true }, "full"],
  [{ direction: "rollback" }, {}, "full"],
  [{ direction: "rollback" }, { api: "unknown" }, "full"],
  [{ direction: "rollback" }, { hadProblems: true }, "no-new-problems"],
  [{ direction: "rollback" }, { hadProblems: true, wasUnverified: true }, "full"],
  [{ direction: "rollback", mode: "reboot" }, { hadProblems: true }, "full"],
  [{ direction: "rollback", isHarmless: true }, { hadProblems: true }, "config-with-warnings"],
])("the config %j on %j is verified by %s", (differences, before, expected) => {
  const applied: AppliedConfig = {
    direction: "forward",
    mode: "restart",
    isHarmless: false,
    hasJoined: true,
    followsUpgrade: false,
    wasBroken: false,
    ...differences,
  };
  expect(selectVerification(applied, worker(before))).toBe(expected);
});

test.each([
  [{}, "nothing", "full"],
  [{ hadProblems: true }, "nothing", "full"],
  [{}, "config-change", "full-except-extensions"],
  [{ mayHaveJoined: false }, "config-change", "image-only"],
] as const)("a reboot of %j, followed by %s, is verified by %s", (before, next, expected) => {
  expect(selectRebootVerification(worker(before), next)).toBe(expected);
});

test.each([
  ["restart", {}, [], 0, true],
  ["restart", {}, undefined, 0, false],
  ["restart", {}, ["kubelet"], 300, true],
  ["restart", { hadProblems: true }, [], 0, true],
  ["restart", { role: "controlplane" }, [], 0, true],
  ["restart", { role: "controlplane", hadProblems: true }, [], 300, false],
  ["restart", { wasUnverified: true }, [], 300, false],
  ["restart", { api: "unknown" }, [], 300, false],
  ["reboot", { wasUnverified: true }, [], 300, true],
] as const)(
  "a %s edit of %j with the failures %j waits %d s longer, and fails fast: %s",
  (mode, before, known, extraSeconds, failsFast) => {
    expect(selectPatience(mode, worker(before), failuresOf(known))).toEqual({
      extraSeconds,
      failsFast,
    });
  },
);

test.each([
  [{}, [], "always"],
  [{}, undefined, "always"],
  [{ api: "unknown", hadProblems: true }, [], "always"],
  [{}, ["kubelet"], "if-only-worse"],
  [{ api: "down" }, [], "never"],
  [{ api: "down" }, ["kube-apiserver"], "never"],
] as const)("%j with the failures %j is rolled back %s", (before, known, expected) => {
  expect(selectRollbackRule(worker(before), failuresOf(known))).toBe(expected);
});

test.each([
  [["etcd"], ["etcd", "kubelet"], true],
  [["etcd"], ["etcd"], false],
  [["etcd"], ["etcd", "etcd"], false],
  [["etcd"], ["boot", "kubelet"], false],
  [["etcd"], undefined, false],
])("from the failures %j to %j is only worse: %s", (before, after, expected) => {
  expect(isOnlyWorse(failuresOf(before), failuresOf(after))).toBe(expected);
});

test.each([
  ["live", "STATE", "apply"],
  ["restart", "STATE", "apply"],
  ["reboot", "EPHEMERAL", "stage-and-reboot"],
  ["reboot", "STATE", "apply-then-reboot"],
] as const)("a %s edit of the keys of %s is rolled back by %s", (mode, volume, expected) => {
  const withKey = (key: string) =>
    `{ kind: VolumeConfig, name: ${volume}, encryption: { keys: [{ slot: 0, ${key}: {} }] } }`;
  expect(selectRollback(mode, { failed: withKey("tpm"), previous: withKey("nodeID") })).toBe(
    expected,
  );
});
