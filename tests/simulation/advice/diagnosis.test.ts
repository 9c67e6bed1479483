/** `phoebe status`, the preview and a run say the same about a broken cluster. */
import { describe, expect, test } from "vitest";
import { formatStatus } from "../../../cli/status/format.ts";
import type { StackStatus } from "../../../cli/status/read.ts";
import { backUpEtcd } from "../../../lib/operations/backup.ts";
import { readStatus } from "../../../lib/operations/status.ts";
import { formatPlan, formatRefusals } from "../../../lib/rollout/format/plan.ts";
import { ClientError, UserError } from "../../../lib/util/errors.ts";
import { secretMarker } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { timestamp } from "../model/storage.ts";
import { Simulation } from "../simulation.ts";
import { answerOf } from "../support/decisions.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  expectSuccess,
  previewText,
  recordCalls,
  rewriteEtcdStatus,
  rewriteMachineStatus,
  rewriteNode,
  rewriteService,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { planRun } from "../support/plan-run.ts";

/** Returns the screens of `phoebe status` and of a preview. */
async function look(sim: Simulation) {
  const declared = sim.stack.declare();
  const read = await answerOf(sim, async (context) =>
    readStatus(context, declared, await planRun(context, declared, "preview")),
  );
  const plan = await sim.preview();
  const { refusals } = plan.prevented;
  return {
    verdict: read.verdict,
    status: formatStatus({ ...read, releases: [], flux: [] } as unknown as StackStatus).join("\n"),
    preview: refusals.length > 0 ? formatRefusals(refusals) : formatPlan(plan).join("\n"),
  };
}

/** Asserts that the status and the preview have each text once, and that a run has it too. */
async function expectEverywhere(sim: Simulation, ...texts: string[]) {
  const { verdict, status, preview } = await look(sim);
  const run = await sim.up();
  for (const text of texts) {
    for (const screen of [status, preview]) expect(screen.split(text), screen).toHaveLength(2);
    expect(`${run.planText}\n${run.error}`).toContain(text);
  }
  expect(verdict).toBe("different");
  return { run, screens: `${status}\n${preview}` };
}

async function withBlankDisks(...hostnames: string[]) {
  const sim = await Simulation.running({ workers: 1 });
  for (const hostname of hostnames) sim.wipe(hostname);
  sim.wait(120);
  return sim;
}

function startEtcdAgo({ cluster }: Simulation, seconds: number): void {
  const etcd = timestamp(cluster.scheduler.now - seconds);
  rewriteTalos("serviceStarts", (starts) => ({ ...starts, etcd }));
}

test("an etcd that Talos has given up on needs a reboot that works without the API", async () => {
  const sim = await smallCluster({ controlPlane: 1 });
  sim.machine("c1").etcdDownCause = "other";
  sim.inject("etcdDown", "c1");
  rewriteTalos("services", (services) =>
    services.map((each) => (each.name === "etcd" ? { ...each, state: "Failed" } : each)),
  );
  sim.wait(120);
  await expectEverywhere(sim, `talosctl -n ${sim.machine("c1").address} reboot`);
  // A newer Talos tries again every minute.
  await expectEverywhere(sim, "Talos 1.14 or older");
});

test("a refusal for etcd's quorum also says what blocks the repair of a member", async () => {
  const sim = await smallCluster({ controlPlane: 1 });
  sim.drift("c1", "crashEtcd");
  sim.powerCycle("c1");
  sim.wait(600);
  sim.stack.kubernetesVersion = "v1.35.0";
  const run = await sim.up();
  expect(run.outcome).toBe("refused");
  expect(run.error).toMatch(/\[etcd-quorum\].*\[newer-version\] c1/s);

  sim.stack.kubernetesVersion = "v1.35.1";
  await converge(sim);
});

test("a refused plan does not say that it makes the changes that are not blocked", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.0";
  expect(await previewText(sim)).toContain("makes the other changes");
  sim.stack.patch("podSubnet", "c1");
  const text = formatPlan(await sim.preview()).join("\n");
  expect(text).toContain("Blocked: [newer-version] w1");
  expect(text).not.toContain("makes the other changes");
});

const backUp = (sim: Simulation, verify = async (_file: string) => {}) =>
  answerOf(sim, (context) => backUpEtcd(context, verify));

describe("a lost quorum", () => {
  test.each([1, 2])(
    "with two blank disks of generation %i ends by the printed steps",
    async (generation) => {
      const sim = await withBlankDisks("c1", "c2");
      for (const hostname of ["c1", "c2"]) sim.stack.node(hostname).generation = generation;
      const { run, screens } = await expectEverywhere(
        sim,
        "etcd has no quorum, because Talos is in maintenance mode on c1, c2",
        "correct the boot order",
        "phoebe backup, which saves the data that is left on c3",
        "phoebe restore backups/0-first.db",
      );
      expect(screens).not.toMatch(/install(s| the)|generation|broken|c3: /);
      expectStopped(run, { check: "etcd-quorum" });
      expect(run.seconds).toBeLessThan(10);

      await expectSuccess(sim, sim.restore({ path: await backUp(sim) }));
      expect((await converge(sim)).changes).toEqual([]);
      expect((await look(sim)).verdict).toBe("as declared");
    },
  );

  test("is restored without a snapshot, from a survivor that has rebooted", async () => {
    const sim = await withBlankDisks("c1", "c3");
    sim.cluster.snapshots.length = 0;
    let hangs = true;
    rewriteTalos("etcdStatus", (status) => (hangs ? throwing(noAnswer)() : status));
    rewriteTalos("machineStatus", (each) => (hangs ? { ...each, stage: "booting" } : each));
    startEtcdAgo(sim, 200);
    await expectEverywhere(sim, "the data that is left on c2");

    const requests = recordCalls(sim, /^snapshotEtcd/);
    const path = await backUp(sim);
    expect([path, requests]).toEqual([expect.stringContaining("rescued-c2"), []]);
    hangs = false;
    await expectSuccess(sim, sim.restore({ path }));
    await converge(sim);
  });

  test.each([
    [3, ["c1", "c3"]],
    [1, ["c1"]],
  ])(
    "of %i members, with damaged data on %j, ends a run at once",
    async (controlPlane, damaged) => {
      const sim = await smallCluster({ controlPlane });
      for (const hostname of damaged) sim.inject("etcdDown", hostname);
      sim.wait(120);
      const cause = `etcd cannot start on ${damaged.join(", ")}`;
      const { run } = await expectEverywhere(sim, cause, "phoebe restore backups/0-first.db");
      expect(run.seconds).toBeLessThan(10);
    },
  );

  test("is saved from the intact member, and never advises a damaged member's copy", async () => {
    const sim = await Simulation.running();
    for (const hostname of ["c1", "c3"]) sim.inject("etcdDown", hostname);
    sim.wait(120);
    expect(await backUp(sim)).toContain("rescued-c2");
    await expect(backUp(sim, () => Promise.reject(new UserError("damaged")))).rejects.toThrow(
      "c3: damaged",
    );

    sim.user.askConsent = throwing(new UserError("declined"));
    await sim.restore();
    expect((await look(sim)).preview).not.toContain("rescued-c3");
  });

  test("after an interrupted restore names no file that the restore has rescued", async () => {
    const sim = await Simulation.running();
    let resets = 0;
    sim.after(
      (call) => call.startsWith("reset ") && ++resets === 3,
      () => sim.kill(),
    );
    await sim.restore({ replace: true });
    sim.wait(200);
    const { preview } = await look(sim);
    expect(preview).toContain("If a restore was interrupted, run the same command again");
    expect(preview).not.toContain("rescued");
  });

  test.each([[[]], [["c3"]]])(
    "with damaged data and blank disks on %j asks for the member that is off",
    async (blank) => {
      const sim = await withBlankDisks(...blank);
      sim.inject("etcdDown", "c1");
      sim.inject("powerOff", "c2");
      sim.wait(200);
      const { status } = await look(sim);
      expect(status).toContain("Bring c2 back");
      expect(status).not.toContain("restore");
    },
  );

  test("with every machine in maintenance mode suspects the boot order first", async () => {
    const { status } = await look(await withBlankDisks("c1", "c2", "c3"));
    expect(status).toMatch(/boot order.*phoebe restore/s);
  });

  test("with every disk blank names the restore", async () => {
    await expectEverywhere(
      await withBlankDisks("c1", "c2", "c3"),
      "phoebe restore backups/0-first.db",
    );
  });

  test("with one disk blank and one machine off asks for that machine", async () => {
    const sim = await withBlankDisks("c1");
    sim.inject("powerOff", "c2");
    const { screens } = await expectEverywhere(sim, "there is no answer from c2", "Bring c2 back");
    expect(screens).not.toContain("restore");
  });
});

test("the status of a halt has the verdict, and explains the halt once", async () => {
  const sim = await smallCluster();
  sim.cluster.workloads.add("DaemonSet", "driver").failsOn = ({ image }) =>
    image.talosVersion === "v1.14.2";
  sim.wait(600);
  sim.stack.talosVersion = "v1.14.2";
  await sim.up();
  expect((await look(sim)).status.match(/rollout is halted(\.|, \w+)/g)).toEqual([
    "rollout is halted.",
    "rollout is halted, because",
  ]);
});

test("the status after an interrupted bring-up says to run pulumi up", async () => {
  const sim = new Simulation();
  sim.before("bootstrap", () => sim.kill());
  await sim.up();
  expect((await look(sim)).status).toMatch(/Next: .* run pulumi up/);
});

test("one failed health check of etcd is no reason to erase its node", async () => {
  const sim = await Simulation.running();
  rewriteService(sim.machine("c2"), "etcd", { healthy: false, failing: true, failingSeconds: 3 });
  expect((await look(sim)).status).not.toContain("remove-node");
});

describe("no restore is advised", () => {
  test("for new machines", async () => {
    const { status } = await look(new Simulation());
    expect(status).toMatch(/No node runs a cluster yet.*Next: to create a new one/s);
    expect(status).not.toContain("restore");
  });

  test.each([
    [1, []],
    [3, []],
    [1, ["c2", "c3"]],
  ])(
    "at any moment while %i members boot beside the new machines %j",
    async (controlPlane, added) => {
      const sim = await smallCluster({ controlPlane });
      const members = [...sim.stack.nodes];
      for (const hostname of added) sim.addNode(hostname);
      const screens: string[] = [];
      // A look takes a while, so each outage is seen at only a few moments.
      for (const gap of [10, 25, 40, 55]) {
        for (const [index, { hostname }] of members.entries())
          sim.injectFor(5 + gap * index, "powerOff", hostname);
        do {
          const { status, preview } = await look(sim);
          screens.push(status, preview);
        } while (!sim.cluster.hasApiServer);
        sim.wait(300);
      }
      expect(screens.join()).toContain("wait a few minutes");
      expect(screens.join()).not.toMatch(/restore|Refused/);
    },
  );

  test("while a booting member has no leader yet, beside two new machines", async () => {
    const sim = await smallCluster();
    for (const hostname of ["c2", "c3"]) sim.addNode(hostname);
    sim.inject("apiUnreachable");
    const c1 = sim.machine("c1");
    rewriteMachineStatus(c1, { stage: "booting" });
    rewriteEtcdStatus(c1, { leaderId: undefined });
    rewriteService(c1, "etcd", { healthy: false, failing: true });
    startEtcdAgo(sim, 60);
    expect(JSON.stringify(await look(sim))).not.toContain("restore");
  });

  test("if one blank disk leaves a quorum that this computer cannot reach", async () => {
    const sim = await withBlankDisks("c2");
    sim.inject("apiUnreachable");
    expect(JSON.stringify(await look(sim))).not.toContain("restore");
  });
});

test.each([
  ["NOSPACE", "etcd alarm disarm"],
  ["CORRUPT", "phoebe restore --replace"],
])("the alarm %s refuses a run until it is disarmed", async (alarm, advice) => {
  const sim = await Simulation.running();
  sim.stack.patch("needsReboot");
  sim.cluster.alarm = alarm;
  expectStopped((await expectEverywhere(sim, alarm, advice)).run, { check: "etcd-alarm" });
  sim.cluster.alarm = undefined;
  await converge(sim);
});

test("an etcd that runs out of space during a run is not blamed on the network", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot");
  sim.onEveryCall((call) => {
    if (!/^(POST|PUT) .*leases/.test(call)) return;
    sim.cluster.alarm = "NOSPACE";
    throw new ClientError("unavailable", "database space exceeded");
  });
  const run = await sim.up();
  expectFailed(run, ["etcd-alarm", { instruction: "alarm disarm" }]);
  expect(run.error).not.toContain("6443");
});

test("API servers that are all down beside a healthy etcd are reported", async () => {
  const sim = await Simulation.running();
  sim.inject("apiUnreachable");
  rewriteTalos("apiServerState", () => "down" as const);
  const { screens } = await expectEverywhere(
    sim,
    "because no API server runs",
    "wait a few minutes",
  );
  expect(screens).not.toMatch(/restore|its API server|API server of/);
});

test("a failed volume is reported without secrets, and stops no run", async () => {
  const sim = await smallCluster({ workers: 0, patches: ["volume"] });
  const error = `no disk for "${secretMarker}-token"`;
  rewriteTalos("osSettings", () => ({ volumes: { "u-data": { phase: "failed", error } } }));
  const { run, screens } = await expectEverywhere(
    sim,
    "volume u-data: no disk",
    "Check the node's disks",
  );
  expect(screens).not.toContain(secretMarker);
  expect(run.outcome).toBe("succeeded");
});

test("DiskPressure is reported, unless the node is paused", async () => {
  const sim = await smallCluster();
  rewriteNode("w1", (node) => {
    const conditions = [...node.status.conditions, { type: "DiskPressure", status: "True" }];
    return { ...node, status: { ...node.status, conditions } };
  });
  const { run } = await expectEverywhere(sim, "w1: its disk is almost full", "Free some space");
  expect(run.outcome).toBe("succeeded");
  sim.stack.node("w1").paused = true;
  expect((await look(sim)).verdict).toBe("as declared");
});

describe("an edit of a volume's size", () => {
  const volume = (name: string, maxSize: string) => ({
    apiVersion: "v1alpha1",
    kind: name === "EPHEMERAL" ? "VolumeConfig" : "UserVolumeConfig",
    name,
    provisioning: { diskSelector: { match: "!system_disk" }, maxSize },
  });

  test.each([
    ["films", ["10GiB"], /needs grow: true, a larger maxSize.*declare a new volume/],
    ["EPHEMERAL", ["10GiB"], /needs a reboot, because Talos grows the volume EPHEMERAL/],
    ["EPHEMERAL", [], /needs a larger maxSize, and free space.*reinstall the node/],
  ])("says what it takes for %s, which had the size %j", async (name, sizes, advice) => {
    const sim = await smallCluster({ patches: sizes.map((size) => volume(name, size)) });
    sim.stack.patch(volume(name, "30GiB"));
    const { status, preview } = await look(sim);
    for (const screen of [status, preview, (await converge(sim)).planText])
      expect(screen).toMatch(advice);
  });

  test("is not assumed for a new user volume", async () => {
    const sim = await smallCluster();
    sim.stack.patch(volume("films", "30GiB"));
    expect(await previewText(sim)).not.toContain("Warning");
  });
});

test("members whose entries are deleted have to stay on until they are removed", async () => {
  const sim = await Simulation.running();
  const deleted = ["c2", "c3"];
  for (const hostname of deleted) sim.stack.remove(hostname);
  await expectEverywhere(sim, "c2, c3 are in the cluster and not declared", "keep it switched on");

  for (const hostname of deleted) sim.inject("powerOff", hostname);
  sim.wait(120);
  const { screens } = await expectEverywhere(sim, "no longer declared, switch it on");
  expect(screens).not.toContain("restore");

  sim.heal();
  for (const hostname of deleted) await expectSuccess(sim, sim.removeNode(hostname, "reset"));
  expect((await look(sim)).verdict).toBe("as declared");
});

describe("a node with a static address that answers at another one", () => {
  const other = "192.0.2.99";
  const link = (name: string) => ({
    machine: { network: { interfaces: [{ interface: name, addresses: ["192.0.2.21/24"] }] } },
  });

  async function afterMove() {
    const sim = await smallCluster();
    sim.stack.patch(link("eth0"), "w1");
    await converge(sim);
    const moveTo = (address: string) => {
      Object.assign(sim.machine("w1"), { address });
      sim.cluster.patchNode("w1", { status: { addresses: [{ type: "InternalIP", address }] } });
    };
    moveTo(other);
    sim.stack.node("w1").patches = [link("eth1")];
    return { sim, moveTo };
  }

  test("is repaired by selecting its new card", async () => {
    const { sim, moveTo } = await afterMove();
    const { status, preview } = await look(sim);
    const run = await sim.up();
    for (const screen of [status, preview, run.error]) {
      expect(screen).toContain(`talosctl -e ${other} -n ${other} edit machineconfig`);
      expect(screen).not.toContain("erases");
    }
    expect(run.seconds).toBeLessThan(20);

    sim.drift("w1", link("eth1"));
    moveTo("192.0.2.21");
    sim.wait(120);
    await converge(sim);
  });

  test.each([
    ["has lost its address", [], "edit machineconfig"],
    ["still has its address", ["192.0.2.21/24"], "this computer's route"],
  ])("is not suspected of being off if it %s", async (_, otherAddresses, advice) => {
    const { sim } = await afterMove();
    Object.assign(sim.machine("w1"), { otherAddresses });
    const { status } = await look(sim);
    expect(status).toContain(advice);
    expect(status).not.toContain("power");
  });

  test("is not suspected of being off if the files move it", async () => {
    const sim = await smallCluster();
    const interfaces = [{ interface: "eth0", addresses: [`${other}/24`] }];
    sim.stack.patch({ machine: { network: { interfaces } } }, "w1");
    sim.stack.node("w1").address = other;
    const { status } = await look(sim);
    expect(status).toContain("[node-move]");
    expect(status).not.toContain("power");
  });

  test.each(["v1.14.1", "v1.14.2"])(
    "is not erased if only the route is down (Talos %s)",
    async (version) => {
      const { sim } = await afterMove();
      sim.machine("w1").otherAddresses = ["192.0.2.21/24"];
      sim.stack.talosVersion = version;
      const { error } = await sim.up();
      expect(error).toContain("this computer's route");
      expect(error).not.toContain("erases");
    },
  );
});
