import { expect, test } from "vitest";
import {
  restartLoopConditions,
  secondsToWatch,
} from "../../../../lib/rollout/observe/extensions.ts";

const node = { hostname: "w1", address: "192.0.2.21", role: "worker" } as const;

test.each([
  ["has exited once", [60], 70, []],
  ["has exited twice, and runs again", [60, 125], 180, ["fault"]],
  ["has exited for two minutes", [60, 125, 190], 200, ["permanent"]],
  ["has exited until the network was up", [5, 10, 15, 20], 50, []],
  ["has run for much longer since its last exit", [60, 125, 190], 400, []],
  ["exits once an hour", [0, 3600], 3610, []],
])("a service that %s", (_, exits, now, expected) => {
  const found = restartLoopConditions(node, "ext-vpn", exits, now);
  expect(found.map(({ isPermanent }) => (isPermanent ? "permanent" : "fault"))).toEqual(expected);
});

test.each([
  [{ kubelet: "1970-01-01T00:16:39Z" }, 0],
  [{ "ext-a": "1970-01-01T00:00:00Z" }, 0],
  [{ "ext-a": "1970-01-01T00:00:00Z", "ext-b": "1970-01-01T00:16:10Z" }, 100],
  [{ "ext-a": "1970-01-01T05:00:00Z" }, 130],
  [{ "ext-a": "" }, 130],
])("the extensions of %j are watched for %d s", (starts, expected) => {
  expect(secondsToWatch(starts, 1000)).toBe(expected);
});
