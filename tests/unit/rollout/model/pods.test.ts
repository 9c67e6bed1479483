import { expect, test } from "vitest";
import type { Pod } from "../../../../lib/clients/kubernetes/types.ts";
import {
  hasCrashedRecently,
  keepsCrashing,
  startingSince,
} from "../../../../lib/rollout/model/pods.ts";

const at = (time: string) => `2026-12-31T${time}Z`;
const secondsAt = (time: string) => Date.parse(at(time)) / 1000;

/** kube-proxy as real Talos reported it, after its node had rebooted twice within seven minutes. */
function kubeProxy(lastStarted = "03:07:33"): Pod {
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
      conditions: [
        { ...sandbox, lastTransitionTime: at("03:14:13") },
        { type: "Ready", status: "False", lastTransitionTime: at("03:14:10") },
      ],
      containerStatuses: [{ restartCount: 2, state, lastState: { terminated } }],
    },
  };
}

const now = secondsAt("03:14:40");

test.each([
  ["was stopped by two reboots", false, kubeProxy(), secondsAt("03:13:00")],
  ["was killed with its sandbox since the boot", true, kubeProxy(), secondsAt("03:02:00")],
  ["exited on a node whose boot time is unknown", true, kubeProxy(), undefined],
  ["ran for only seconds before the reboot", true, kubeProxy("03:11:10"), secondsAt("03:13:00")],
])("a container that %s has crashed: %s", (_, expected, pod, bootedAt) => {
  expect(keepsCrashing(pod, now, bootedAt)).toBe(expected);
  expect(hasCrashedRecently(pod, now, bootedAt)).toBe(expected);
  expect(startingSince(pod, now, bootedAt) === undefined).toBe(expected);
});
