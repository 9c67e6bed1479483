import { expect, test } from "vitest";
import type { Pod } from "../../../../lib/clients/kubernetes/types.ts";
import { keepsCrashing } from "../../../../lib/rollout/model/pods.ts";

const at = (time: string) => `2026-12-31T${time}Z`;

/** kube-proxy as real Talos reported it, after its node had rebooted twice within seven minutes. */
function kubeProxy({ sandboxCreated = "03:14:13", lastStarted = "03:07:33" }): Pod {
  const terminated = {
    exitCode: 2,
    reason: "Error",
    startedAt: at(lastStarted),
    finishedAt: at("03:11:40"),
  };
  const state = { running: { startedAt: at("03:14:12") } };
  const sandbox = { type: "PodReadyToStartContainers", status: "True" };
  return {
    metadata: { name: "kube-proxy-jhq5r", namespace: "kube-system" },
    spec: { containers: [] },
    status: {
      conditions: sandboxCreated ? [{ ...sandbox, lastTransitionTime: at(sandboxCreated) }] : [],
      containerStatuses: [{ restartCount: 2, state, lastState: { terminated } }],
    },
  };
}

test.each([
  ["was stopped by two reboots", false, {}],
  ["exited in its present sandbox", true, { sandboxCreated: "03:02:21" }],
  ["exited, and whose kubelet does not report on the sandbox", true, { sandboxCreated: "" }],
  ["ran for only seconds before the reboot", true, { lastStarted: "03:11:10" }],
])("a container that %s keeps crashing: %s", (_, expected, times) => {
  expect(keepsCrashing(kubeProxy(times), Date.parse(at("03:14:40")) / 1000)).toBe(expected);
});
