/** What the status and the events of a probe's pod say about its node. */

import { expect, test } from "vitest";
import type { ContainerStatus, Pod } from "../../../lib/clients/kubernetes/types.ts";
import {
  askAnyServer,
  judgeLogError,
  judgeStart,
  pauseContainer,
  problemOfError,
} from "../../../lib/rollout/probes/probe-pod.ts";
import type { Outcome, Problem } from "../../../lib/rollout/probes/result.ts";
import { ApiError } from "../../../lib/util/errors.ts";

const container = (state: ContainerStatus["state"]) => ({
  containerStatuses: [{ name: "probe", state }],
});
const waiting = (reason: string) => container({ waiting: { reason } });
const creating = waiting("ContainerCreating");
const [works, noPull, noStart] = ["passed passed", "passed failed", "failed inconclusive"];
const tooSlow = "overdue overdue";

test.each<[string, Pod["status"], string[], boolean, string | undefined]>([
  ["runs", container({ running: {} }), [], false, works],
  ["has exited", container({ terminated: { exitCode: 0 } }), [], false, works],
  ["cannot be executed", container({ terminated: { exitCode: 128 } }), [], false, noStart],
  ["is rejected by the kubelet", { phase: "Failed" }, [], false, noStart],
  ["has no room", { phase: "Failed", reason: "OutOfpods" }, [], false, "no-room no-room"],
  ["gets no container", waiting("CreateContainerError"), [], false, noStart],
  ["gets no image", waiting("ErrImagePull"), [], false, noPull],
  ["finds no registry", waiting("RegistryUnavailable"), [], false, noPull],
  ["gets no sandbox", creating, ["FailedCreatePodSandBox"], false, noStart],
  ["got a sandbox at last", creating, ["FailedCreatePodSandBox", "Pulling"], false, undefined],
  ["is starting", creating, [], false, undefined],
  ["pulls through a firewall that drops packets", creating, ["Pulling"], true, noPull],
  ["is stuck after its pull", creating, ["Pulling", "Pulled"], true, tooSlow],
  ["is ignored by the kubelet", { phase: "Pending" }, [], true, tooSlow],
])("a pod that %s", (_, status, reasons, isOverdue, expected) => {
  const events = reasons.map((reason) => ({
    reason,
    involvedObject: { fieldPath: "spec.containers{probe}" },
  }));
  const outcome = judgeStart("probe", status, events, isOverdue);
  const kinds = outcome && [outcome.start, outcome.pull].map((each) => each?.kind ?? "passed");
  expect(kinds?.join(" ")).toBe(expected);
});

test.each([
  [403, "violates PodSecurity", "refused"],
  [500, 'failed calling webhook "validate.kyverno.svc"', "refused"],
  [500, "etcdserver: request timed out", "unanswered"],
])("the answer %i, %s, is no evidence against the node", (status, message, kind) => {
  expect(problemOfError(new ApiError(status, message)).kind).toBe(kind);
});

test.each([
  [400, 'container "probe" in pod "p" is waiting to start', "passed"],
  [405, "Debug endpoints are disabled.", "passed"],
  [500, 'Get "https://192.0.2.7:10250/containerLogs": dial tcp: i/o timeout', "failed"],
  [401, "the server has asked for the client to provide credentials", "failed"],
  [500, "Internal error occurred: Authorization error (user=apiserver, verb=get)", "unanswered"],
  [429, "too many requests", "unanswered"],
])("a request for the log that gets %i %s is %s", (status, message, expected) => {
  expect(judgeLogError(new ApiError(status, message, [], "https://c1/log")).kind).toBe(expected);
});

test("a kubelet's long answer is shortened, and stays out of the message", () => {
  const problem = judgeLogError(new ApiError(500, "run this ".repeat(999))) as Problem;
  expect(problem.error?.length).toBeLessThan(310);
  expect(problem.message).not.toContain("run this");
});

test.each([
  [["failed", "passed"], "passed"],
  [["unanswered", "failed", "unanswered"], "failed"],
  [["unanswered", "unanswered"], "unanswered"],
])("the results %j of several API servers count as %s", async (results, expected) => {
  const outcome = await askAnyServer(results, async (kind) => ({ kind }) as Outcome);
  expect(outcome.kind).toBe(expected);
});

test("each container of a pod is judged by its own status and events", () => {
  const status = container({ running: {} });
  const pull = { reason: "Pulling", involvedObject: { fieldPath: "spec.containers{probe}" } };
  expect(judgeStart("network", status, [], false)).toBeUndefined();
  expect(judgeStart("network", creating, [pull], true)?.start?.kind).toBe("overdue");
});

test("a kubelet without a serving certificate is told apart from one that is unreachable", () => {
  const error = 'Get "https://192.0.2.7:10250/logs": remote error: tls: internal error';
  expect(judgeLogError(new ApiError(500, error))).toMatchObject({
    reason: "NoCertificate",
    error: "remote error: tls: internal error",
  });
});

test.each([
  ["registry.k8s.io/pause:3.9", "registry.k8s.io/pause:3.9"],
  ["evil.example/pause:3.9", "registry.k8s.io/pause:3.10.1"],
  [undefined, "registry.k8s.io/pause:3.10.1"],
])("a node with the sandbox image %s is tested with %s, which exits", (sandboxImage, image) => {
  expect(pauseContainer(sandboxImage, true)).toMatchObject({ image, args: ["-v"] });
});
