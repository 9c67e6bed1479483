import { expect, test } from "vitest";
import { findControllerFailures } from "../../../../lib/clients/talos/logs.ts";
import { controllerConditions, keepsFailing } from "../../../../lib/rollout/observe/controllers.ts";
import { node } from "./conditions.ts";

/** Builds a log from events such as `F10 S11`: it failed at second 10, and started at second 11. */
function logOf(events: string): string {
  const lines = events.split(" ").map((event) => {
    const time = new Date(Number(event.slice(1)) * 1000).toISOString();
    const text = event.startsWith("F") ? "ERROR controller failed" : "DEBUG controller starting";
    return `192.0.2.1: ${time} ${text} {"controller": "any.Controller", "error": "any text"}\n`;
  });
  return lines.join("");
}

test.each([
  [true, "waits for its fourth run", "S0 F100 S101 F101 S103 F103", 150],
  [true, "was restarted a moment ago", "S0 F100 S101 F101 S103 F103 S106", 106],
  [true, "takes 15 s to fail each time", "S0 F15 S16 F31 S32 F47 S48", 62],
  [true, "is on a node whose clock is ahead", "S0 F100 S101 F101 S103 F103", 0],
  [false, "has failed twice", "S0 F100 S101 F101", 102],
  [false, "has run since its restart", "S0 F100 S101 F101 S103 F103 S106", 111],
  [false, "fails once an hour", "S0 F3600 S3601 F7200 S7201 F10800", 10800],
])("keeps failing is %s for a controller that %s", (expected, _, events, now) => {
  const conditions = controllerConditions(node, findControllerFailures(logOf(events)), now);
  expect(conditions.some(keepsFailing)).toBe(expected);
});
