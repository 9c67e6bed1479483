/** How a config is sent. */
import { expect, test } from "vitest";
import { changedPathsOf, changesBetween } from "../../../../lib/machine-config/parse.ts";
import { configChangeOf } from "../../../../lib/rollout/model/change.ts";

const running = { active: "machine: { type: worker }", talosVersion: "v1.13.0" };

test.each([
  ["live", false, "apply"],
  ["restart", false, "apply"],
  ["restart", true, "try"],
  ["reboot", false, "stage-and-reboot"],
  ["reboot", true, "try-then-reboot"],
] as const)("a %s edit with tryFirst %s is sent by %s", (mode, tryFirst, method) => {
  expect(configChangeOf({ mode, tryFirst }, running, running.active).strategy.method).toBe(method);
});

test("only the part that needs no reboot is tried", () => {
  const config = "machine: { type: worker, env: { A: b }, network: { nameservers: [1.1.1.1] } }";
  const { strategy } = configChangeOf({ mode: "reboot", tryFirst: true }, running, config);
  const tried = "livePart" in strategy ? strategy.livePart : running.active;
  expect(changedPathsOf(changesBetween(tried, config))).toEqual(["machine.env.A"]);
});
