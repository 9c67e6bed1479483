/** Tests when `phoebe restore` may conclude that a member has no quorum, and wipe its etcd. */
import { expect, test } from "vitest";
import type { Service } from "../../../lib/clients/talos/api.ts";
import { readMembers } from "../../../lib/operations/restore/lost-quorum.ts";
import { noAnswer } from "../model/process.ts";
import { answerOf, declaredNode, setService } from "../support/decisions.ts";
import { smallCluster } from "../support/helpers.ts";

type Answer = boolean | "no answer";

const running = (failing: boolean | undefined) => ({ state: "Running", failing });

// biome-ignore format: a table
test.each<[etcd: Partial<Service> | "absent", hasLeader: Answer, hasData: Answer, keepsExiting: Answer, string]>([
  [running(false),         true,        true,        false,       "has-quorum"],
  [running(true),          true,        true,        false,       "has-quorum"],
  [running(true),          false,       true,        false,       "failing-with-data"],
  // Without a quorum, etcd may not answer at all. Talos's failed check is the evidence.
  [running(true),          "no answer", true,        false,       "failing-with-data"],
  [running(false),         false,       true,        false,       "unknown"],
  [running(false),         "no answer", true,        false,       "unknown"],
  [running(undefined),     false,       true,        false,       "unknown"],
  [{ state: "Failed" },    false,       true,        false,       "failing-with-data"],
  [{ state: "Failed" },    false,       false,       false,       "stopped-without-data"],
  [{ state: "Failed" },    false,       "no answer", false,       "unknown"],
  [{ state: "Preparing" }, false,       false,       false,       "empty"],
  [{ state: "Preparing" }, false,       true,        false,       "unknown"],
  [{ state: "Waiting" },   false,       true,        true,        "failing-with-data"],
  [{ state: "Waiting" },   false,       false,       true,        "stopped-without-data"],
  [{ state: "Waiting" },   false,       true,        false,       "unknown"],
  [{ state: "Waiting" },   false,       true,        "no answer", "unknown"],
  ["absent",               false,       false,       false,       "unknown"],
])("etcd %j, leader %s, data %s, keeps exiting %s: %s", async (etcd, hasLeader, hasData, keepsExiting, expected) => {
  const sim = await smallCluster({ workers: 0 });
  setService(sim, "c1", "etcd", etcd);
  const answer = async <T>(input: Answer, ifTrue: T, ifFalse: T) => {
    if (input === "no answer") throw noAnswer;
    return input ? ifTrue : ifFalse;
  };

  const state = await answerOf(sim, async (context) => {
    const talos = Object.assign(context.talos, {
      etcdStatus: () => answer(hasLeader, { leaderId: "1" }, {}),
      hasEtcdData: () => answer(hasData, true, false),
      componentFailures: () => answer(keepsExiting, [{ component: "etcd" }], [{ component: "kubelet" }]),
    });
    const members = await readMembers({ ...context, talos }, [declaredNode(sim, "c1")]).catch(() => []);
    return members[0]?.etcd ?? "unknown";
  });
  expect(state).toBe(expected);
});
