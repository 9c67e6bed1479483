/** Tests the lease's requests against a fake API server. tests/simulation/gates/lease.test.ts has the rest. */
import { expect, test } from "vitest";
import type { RequestOptions } from "../../../../lib/clients/kubernetes/client.ts";
import { keepLease, renewLease } from "../../../../lib/rollout/gates/lease.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import { ApiError } from "../../../../lib/util/errors.ts";

/** Returns a process that holds the lease with another. Its first writes get these statuses. */
function holder(...statuses: number[]) {
  const lease = { metadata: { resourceVersion: "7" }, spec: { holderIdentity: "us=w1,them=w2" } };
  const interruption = new AbortController();
  const written: unknown[] = [];
  const request = async (_: string, { method, body, isCleanup }: RequestOptions = {}) => {
    if (!isCleanup) interruption.signal.throwIfAborted();
    if (!method) return lease;
    const status = statuses.shift();
    if (status) throw new ApiError(status, `answers ${status}`);
    return written.push(body);
  };
  const context = {
    cluster: { controlPlane: [{ address: "192.0.2.1" }, { address: "192.0.2.2" }] },
    thisProcess: { id: "us", hasExited: () => false },
    clock: { now: () => Date.parse("2026-01-01T12:00:00Z") / 1000, sleep: async () => {} },
    signal: interruption.signal,
    kubernetes: () => ({ request, get: request, find: request }),
  } as unknown as Context;
  return { context, interruption, written };
}

test("a renewal is conditional, keeps the other holders, and has Kubernetes's time format", async () => {
  const { context, written } = holder();
  await renewLease(context);
  expect(written).toEqual([
    {
      metadata: { name: "phoebe", resourceVersion: "7" },
      spec: {
        holderIdentity: "us=w1,them=w2",
        leaseDurationSeconds: 120,
        renewTime: "2026-01-01T12:00:00.000000Z",
      },
    },
  ]);
});

test("a renewal is repeated at once after another holder's write", async () => {
  const { context, written } = holder(409, 409);
  await renewLease(context);
  expect(written).toHaveLength(1);
});

test("a renewal fails at any other error", () =>
  expect(renewLease(holder(503).context)).rejects.toThrow("answers 503"));

test.each([[[]], [[409]], [[503]]])(
  "after Ctrl-C, a process removes only itself, although its writes get %j",
  async (statuses) => {
    const { context, interruption, written } = holder(...statuses);
    interruption.abort();
    await keepLease(context)();
    expect(written).toMatchObject([{ spec: { holderIdentity: "them=w2" } }]);
  },
);
