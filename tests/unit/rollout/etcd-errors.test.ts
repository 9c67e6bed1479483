/** What the end of etcd's log says about its data. The records have the form of etcd 3.7.1. */
import { expect, test } from "vitest";
import { findLastError } from "../../../lib/clients/talos/logs.ts";
import { causeOfEtcdError } from "../../../lib/rollout/observe/etcd-rules.ts";

/** Go repeats the message of a panic, but not its error. */
const panic = (msg: string, error: string) =>
  `${JSON.stringify({ level: "panic", msg, error })}\npanic: ${msg}`;

test.each([
  [panic("failed to open database", "invalid database"), "damaged"],
  [
    panic(
      "failed to recover v3 backend from snapshot",
      "failed to find database snapshot file (snap: snapshot file doesn't exist)",
    ),
    "damaged",
  ],
  [panic("failed to open database", "write db: no space left on device"), "disk full"],
  [panic("failed to open database", "read db: input/output error"), "disk error"],
  [panic("failed to open database", "open db: permission denied"), undefined],
])("%s means %s", (log, cause) => {
  expect(causeOfEtcdError(findLastError(log) ?? "")).toBe(cause);
});
