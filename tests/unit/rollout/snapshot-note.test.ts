import { expect, test } from "vitest";
import type { KubernetesClient, RequestOptions } from "../../../lib/clients/kubernetes/client.ts";
import type { ReadContext } from "../../../lib/rollout/model/context.ts";
import { noteSnapshot, readSnapshotNote } from "../../../lib/rollout/snapshot-note.ts";
import { ApiError } from "../../../lib/util/errors.ts";

/** Notes a snapshot through two API servers, of which only these accept it, and reads the note. */
async function noteAndRead(...accepting: string[]) {
  let lease: unknown;
  const kubernetes = (address: string) =>
    ({
      find: async () => lease,
      async request(_: string, { body }: RequestOptions) {
        if (!accepting.includes(address)) throw new ApiError(403, "forbidden");
        lease = body;
        return body;
      },
    }) as unknown as KubernetesClient;
  const cluster = { controlPlane: [{ address: "c1" }, { address: "c2" }] };
  const context = { cluster, kubernetes, clock: { now: () => 1000 } } as unknown as ReadContext;
  await noteSnapshot(context, "ada@laptop");
  return readSnapshotNote(kubernetes("c1"), 1060);
}

test("a snapshot is noted through any API server", async () => {
  expect(await noteAndRead("c2")).toEqual({ takenBy: "ada@laptop", ageSeconds: 60 });
});

test("a snapshot does not fail for its note", async () => {
  expect(await noteAndRead()).toBeUndefined();
});
