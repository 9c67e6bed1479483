/**
 * Tests that no command destroys the only copy of data without consent by name. The oracle checks
 * that at every wipe, from the machines' own files.
 */
import { describe, expect, test } from "vitest";
import { planRemoval } from "../../../lib/operations/remove-node.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { findDataLosses } from "../../../lib/rollout/observe/data/inventory.ts";
import { consentNameOf } from "../../../lib/rollout/observe/data/loss.ts";
import { dataPartitionOf } from "../model/disks.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  expectSuccess,
  previewText,
  rewriteApi,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import type { StackNode } from "../support/stack.ts";

/** Returns a list that receives the names of the data in each prompt. */
function recordPrompts({ user }: Simulation): string[] {
  const names: string[] = [];
  user.askConsent = async ({ losses }) => void names.push(...losses.map(consentNameOf));
  return names;
}

describe("remove-node --reset", () => {
  test("needs no option for disposable files and healthy replicas", async () => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });
    sim.cluster.storage.addDetached("archive", [sim.machine("w1"), sim.machine("w2")]);
    await expectSuccess(sim, sim.removeNode("w1", "reset"));
  });

  test("names a local volume with its size and claim, and erases it only by that name", async () => {
    const sim = await smallCluster();
    sim.cluster.storage.addLocal("db", sim.machine("w1"));
    sim.user.eraseData = ["w1:/var", "w1:/var/openebs", "c1:/var/openebs/local/db"];
    const run = await sim.removeNode("w1", "reset");
    expectStopped(run, ["only-copy", "w1:/var/openebs/local/db (2 MB, the volume app/db)"]);
    expectFailed(run, [
      "only-copy",
      { advice: { action: "erase-data", in: "command", names: ["w1:/var/openebs/local/db"] } },
    ]);

    sim.user.eraseData = ["w1:/var/openebs/local/db"];
    const prompted = recordPrompts(sim);
    await expectSuccess(sim, sim.removeNode("w1", "reset"));
    expect(prompted).toEqual(sim.user.eraseData);
  });

  test("keeps the store of Ceph's only monitor, although Ceph is healthy", async () => {
    const sim = await smallCluster({ storage: "ceph" });
    sim.machine("w1").volumePaths = ["/var/lib/rook/mon-a"];
    expectStopped(await sim.removeNode("w1", "reset"), [
      "only-copy",
      /w1:\/var\/lib\/rook\/mon-a .*a monitor/,
    ]);
  });

  test.each(["current", "outdated"])(
    "does not count the replica on a node that was wiped and added again, with a %s status",
    async (status) => {
      const sim = await smallCluster({ workers: 3, storage: "longhorn" });
      sim.cluster.storage.addDetached("archive", [sim.machine("w1"), sim.machine("w2")]);
      const items = sim.cluster.storage.list("nodes");
      await expectSuccess(sim, sim.removeNode("w1", "reset"));
      await converge(sim);
      sim.stack.nodes.push(sim.stack.removed.get("w1") as StackNode);
      await converge(sim);
      sim.wait(600);

      if (status === "outdated") rewriteApi(/longhorn.*\/nodes/, () => ({ items }));
      expectStopped(await sim.removeNode("w2", "reset"), [
        "only-copy",
        "the Longhorn volume archive",
      ]);
    },
  );

  test("stops if the node gets other data while the prompt is open", async () => {
    const sim = await smallCluster();
    sim.user.askConsent = async () => void sim.machine("w1").volumePaths.push("/var/new");
    expectStopped(await sim.removeNode("w1", "reset"), ["only-copy", "w1:/var/new"]);
  });

  test("takes a node whose files cannot be listed for one with data", async () => {
    const sim = await smallCluster();
    rewriteTalos("listFiles", throwing(noAnswer));
    expectStopped(await sim.removeNode("w1", "reset"), [
      "only-copy",
      { advice: { action: "erase-data", in: "command", names: ["w1:/var"] } },
    ]);
    sim.user.eraseData = ["w1:/var"];
    await expectSuccess(sim, sim.removeNode("w1", "reset"));
  });

  test("can be planned without a change or a prompt", async () => {
    const sim = await smallCluster();
    sim.machine("w1").volumePaths = ["/var/db"];
    const removal = { hostname: "w1", how: "reset", peers: [], eraseData: [] } as const;
    const run = await sim.command(async (context) => {
      const { plan } = await planRemoval(context, { ...removal, askConsent: throwing(noAnswer) });
      expect(plan.losses).toEqual([
        { hostname: "w1", name: "/var/db", description: "", bytes: 2_000_000 },
      ]);
    });
    expect([run.outcome, run.changes]).toEqual(["succeeded", []]);
  });
});

describe("a volume on a second disk", () => {
  async function withKeys(...keys: object[]) {
    const volume = { apiVersion: "v1alpha1", kind: "UserVolumeConfig", name: "media" };
    const sim = await smallCluster({ patches: [{ ...volume, encryption: { keys } }] });
    sim.machine("w1").volumePaths = ["/var/mnt/media/photos"];
    return sim;
  }
  const locked = { slot: 0, tpm: {}, lockToState: true };

  test("stops remove-node if its only key is locked to STATE", async () => {
    const sim = await withKeys(locked);
    expectStopped(await sim.removeNode("w1", "reset"), [
      "only-copy",
      /w1:\/var\/mnt\/media .*only key/,
    ]);
  });

  test("is in the prompt of reset if its only key is locked to STATE", async () => {
    const sim = await withKeys(locked);
    const prompted = recordPrompts(sim);
    await expectSuccess(sim, sim.reset());
    expect(prompted).toEqual(["w1:/var/mnt/media"]);
  });

  test("remains if it has another key", async () => {
    const sim = await withKeys(locked, { slot: 1, nodeID: {} });
    await expectSuccess(sim, sim.removeNode("w1", "reset"));
    expect(sim.machine("w1").volumePaths).toEqual(["/var/mnt/media/photos"]);
  });
});

test("reset lists every replica of a volume, and needs no option", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  sim.cluster.storage.addDetached("a", sim.cluster.machines);
  const prompted = recordPrompts(sim);
  await expectSuccess(sim, sim.reset());
  expect(prompted).toEqual(["c1", "w1"].map((at) => `${at}:/var/lib/longhorn/replicas/a-${at}`));
});

describe("restore", () => {
  /** A cluster whose three control plane nodes have their disks, but no quorum. */
  async function withoutQuorum() {
    const sim = await Simulation.running({ workers: 1, storage: "longhorn" });
    for (const hostname of ["c1", "c2"]) sim.inject("etcdDown", hostname);
    sim.wait(120);
    return sim;
  }

  test("does not wipe three control plane nodes that hold all replicas of a volume", async () => {
    const sim = await withoutQuorum();
    sim.cluster.storage.addDetached(
      "a",
      ["c1", "c2", "c3"].map((name) => sim.machine(name)),
    );
    expectStopped(await sim.restore(), ["only-copy", /c1:.*longhorn\/replicas.*\nc2:.*\nc3:/]);
  });

  describe("with one replica on a control plane node and one on a worker", () => {
    async function withWorkerReplica() {
      const sim = await Simulation.running({ controlPlane: 1, workers: 1, storage: "longhorn" });
      sim.cluster.storage.addDetached("a", sim.cluster.machines);
      return sim;
    }
    /** Lists what a wipe of c1's EPHEMERAL partition would destroy. */
    async function lossesOf(sim: Simulation): Promise<string[]> {
      const [node] = sim.stack.declare().nodes as [NodeSpec];
      const losses: string[] = [];
      const { error } = await sim.command(async (context) => {
        const partitions = await context.talos.partitions(node.address);
        const erased = partitions.filter(({ label }) => label === "EPHEMERAL");
        const machine = { config: node.machineConfig, partitions };
        const wipes = [{ node, machine, erased, etcdHasCopy: true }];
        losses.push(...(await findDataLosses(context, { wipes })).map(consentNameOf));
      });
      expect(error).toBeFalsy();
      return losses;
    }
    const replica = "c1:/var/lib/longhorn/replicas/a-c1";

    test("counts the worker's replica as a copy", async () => {
      expect(await lossesOf(await withWorkerReplica())).toEqual([]);
    });

    test.each([
      ["does not answer", throwing(noAnswer)],
      ["no longer has the files", () => undefined],
    ])("does not count it if the worker %s", async (_, answer) => {
      const sim = await withWorkerReplica();
      rewriteTalos("listFiles", (files, address) =>
        address === sim.machine("w1").address ? answer() : files,
      );
      expect(await lossesOf(sim)).toContain(replica);
    });

    test.each([
      ["is NotReady", { conditions: [{ type: "Ready", status: "False" }] }],
      ["has no address", { addresses: [] }],
    ])("does not count it if the worker's Node %s", async (_, status) => {
      const sim = await withWorkerReplica();
      const [c1, w1] = ["c1", "w1"].map((hostname) => sim.nodeObject(hostname));
      const items = [c1, { ...w1, status: { ...w1?.status, ...status } }];
      rewriteApi(/\/api\/v1\/nodes(\?|$)/, () => ({ items }));
      expect(await lossesOf(sim)).toContain(replica);
    });
  });

  test("erases the pool of an unknown storage driver only by its name", async () => {
    const sim = await withoutQuorum();
    sim.machine("c3").volumePaths = ["/var/lib/piraeus-datastore/pool1"];
    const prompted = recordPrompts(sim);
    expectStopped(await sim.restore(), [
      "only-copy",
      { advice: { action: "erase-data", in: "command", names: ["c3:/var/lib/piraeus-datastore"] } },
    ]);
    expect(prompted, "no prompt comes before that error").toEqual([]);

    sim.user.eraseData = ["c3:/var/lib/piraeus-datastore"];
    expect((await sim.restore()).changes).toContain("reset c3");
  });

  test("stops if a node gets data while the prompt is open", async () => {
    const sim = await withoutQuorum();
    sim.user.askConsent = async () => void sim.machine("c3").volumePaths.push("/var/new");
    expectStopped(await sim.restore(), ["only-copy", "c3:/var/new"]);
  });

  test("takes etcd's data for data if it is not saved", async () => {
    const sim = await withoutQuorum();
    expectStopped(await sim.restore({}, { allow: ["skip/snapshot/c3"] }), [
      "only-copy",
      "c3:/var/lib/etcd",
    ]);
  });
});

describe("if the system disk fails and the data disk becomes /dev/sda", () => {
  async function withFailedDisk(hostname: string, isDataDiskFirst = true) {
    const sim = await smallCluster();
    const machine = sim.machine(hostname);
    sim.wipe(hostname);
    if (isDataDiskFirst) machine.disks.rename("sdb", "sda");
    sim.wait(60);
    sim.stack.node(hostname).generation++;
    return { sim, machine, uuid: dataPartitionOf(machine) };
  }

  test("a reinstall needs the partition in the node's entry", async () => {
    const { sim, uuid } = await withFailedDisk("w1");
    sim.stack.node("w1").eraseData = ["/dev/sda1"];
    expectStopped(await sim.up(), [
      "blocked",
      { check: "disk-data", fact: `${uuid} (17.2 GB, /dev/sda1, u-media, xfs)` },
    ]);
    sim.stack.node("w1").eraseData = [uuid];
    await converge(sim);
  });

  test("a reinstall stops if that happens after its plan", async () => {
    const { sim, machine } = await withFailedDisk("w1", false);
    sim.after("PATCH /api/v1/namespaces/kube-system/configmaps/phoebe-node-w1", () =>
      machine.disks.rename("sdb", "sda"),
    );
    expectStopped(await sim.up(), ["exceeds-plan", "a disk that it would erase now has"]);
  });

  test("a reinstall stops if another partition replaces the one in the node's entry", async () => {
    const { sim, uuid } = await withFailedDisk("w1");
    sim.stack.node("w1").eraseData = [uuid];
    sim.after("PATCH /api/v1/namespaces/kube-system/configmaps/phoebe-node-w1", () =>
      rewriteTalos("diskContents", (answer) =>
        JSON.parse(JSON.stringify(answer).replaceAll(uuid, "other")),
      ),
    );
    expectStopped(await sim.up(), ["exceeds-plan", "other"]);
  });

  test("a failing installation does not get a config that selects it", async () => {
    const { sim, machine, uuid } = await withFailedDisk("w1", false);
    sim.inject("installFails", "w1");
    await sim.up();
    machine.disks.rename("sdb", "sda");
    expectStopped(await sim.up(), [
      "blocked",
      { advice: { action: "erase-data", in: "entry", names: [uuid] } },
    ]);
  });

  test("restore needs the partition's name", async () => {
    const { sim, uuid } = await withFailedDisk("c1");
    expectStopped(await sim.restore(), [
      "only-copy",
      { advice: { action: "erase-data", in: "command", names: [`c1:${uuid}`] } },
    ]);
    sim.user.eraseData = [`c1:${uuid}`];
    await expectSuccess(sim, sim.restore());
  });
});

test("the preview names the partitions that a new node loses", async () => {
  const sim = await smallCluster();
  sim.addNode("w2").disks.rename("sdb", "sda");
  sim.stack.node("w2").eraseData = [dataPartitionOf({ hostname: "w2" })];
  expect(await previewText(sim)).toMatch(/w2.*the installation erases.*u-media/s);
  await converge(sim);
});
