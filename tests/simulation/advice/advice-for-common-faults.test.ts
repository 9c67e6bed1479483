/** Faults from operators' bug reports. The first advice for each has to end well. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ApiError, ClientError } from "../../../lib/util/errors.ts";
import { backupCheck } from "../model/addons.ts";
import { FakeKubernetes } from "../model/kubernetes-api.ts";
import type { Machine } from "../model/machine.ts";
import type { Json } from "../model/machine-config.ts";
import { FakeTalos } from "../model/talos-api.ts";
import type { Simulation } from "../simulation.ts";
import { declareUpgrade, expectOneRun, ordinaryCluster } from "../support/everyday.ts";
import {
  advisedSkips,
  converge,
  disruptionsOf,
  expectFailed,
  expectRefused,
  previewText,
  rewriteApi,
  throwing,
} from "../support/helpers.ts";
import { pairsOf, sampleOf } from "../support/sample.ts";
import { actionsOf, codesOf } from "../support/stops.ts";

const isUpgraded = ({ image }: Machine) => image.talosVersion !== "v1.14.1";

function goBack(sim: Simulation) {
  sim.stack.talosVersion = "v1.14.1";
  return sim.up({ allow: ["downgrade/v1.14.2"] });
}

function spyOn<T extends object>(object: T, method: keyof T) {
  const spy = vi.spyOn(object as Json, method as string);
  onTestFinished(() => spy.mockRestore());
  return spy;
}

describe("pods that are not Ready for 40 seconds of every 100", () => {
  async function withFlapping(
    kind: string,
    where: (machine: Machine) => boolean,
    seed = 0,
    count = 1,
  ) {
    const { sim, workloads } = await ordinaryCluster({ workers: 3, seed });
    const { scheduler } = sim.cluster;
    const isUnreadyOn = (machine: Machine) =>
      where(machine) && (scheduler.now - machine.bootedAt) % 100 >= 60;
    for (let index = 0; index < count; index++)
      workloads.add(kind, `flaky${index}`, { isUnreadyOn, startSeconds: 20 });
    const tick = () => {
      workloads.reconcile();
      scheduler.after(5, tick);
    };
    tick();
    return sim;
  }

  const seeds = sampleOf([1, 2, 3], 3);
  test.each(seeds)("only on upgraded nodes halt the upgrade (seed %i)", async (seed) => {
    const sim = await withFlapping("DaemonSet", isUpgraded, seed);
    declareUpgrade(sim);
    const run = await sim.up();
    expect([codesOf(run), actionsOf(run)[0]], run.error).toEqual([["halted"], "go-back"]);
    expect(sim.cluster.machines.filter(isUpgraded).length).toBeLessThanOrEqual(3);
    expect((await goBack(sim)).error).toBe("");
  });

  test("halt it too if they belong to several apps with one pod each", async () => {
    const sim = await withFlapping("Deployment", isUpgraded, 0, 12);
    declareUpgrade(sim);
    expectFailed(await sim.up(), ["halted", "keeps losing its readiness"]);
  });

  const rows = pairsOf([["Deployment"], ["DaemonSet"]], [[0], [70]]);
  test.each(rows)(
    "do not halt it if their %s always did that (%i s later)",
    async (kind, seconds) => {
      const sim = await withFlapping(kind, () => true);
      sim.wait(seconds);
      await expectOneRun(sim);
    },
  );
});

describe("a volume that was encrypted by hand", () => {
  const volume = (...keys: object[]) => ({
    apiVersion: "v1alpha1",
    kind: "UserVolumeConfig",
    name: "data",
    provisioning: { diskSelector: { match: "!system_disk" } },
    encryption: { provider: "luks2", keys },
  });
  const tpm = { slot: 0, tpm: {} };
  const passphrase = { slot: 1, static: { passphrase: "only-on-the-node" } };

  test("keeps its only passphrase, until the user agrees to lose that", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    sim.drift("w1", volume(passphrase));
    sim.wait(120);
    expectRefused(await sim.up(), "lost-passphrase", "check/lost-passphrase/w1/u-data");
    const { plan } = await converge(sim, { allow: ["check/lost-passphrase/w1/u-data"] });
    const warnings = plan?.shown.warnings.filter(({ message }) => message.includes(" passphrase"));
    expect(warnings).toMatchObject([{ check: "lost-passphrase" }]);
  });

  test("gets a warning if only its recovery key goes", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1, workers: 1, patches: [volume(tpm)] });
    sim.drift("w1", volume(tpm, passphrase));
    sim.wait(120);
    expect(await previewText(sim)).toContain("a passphrase of the volume u-data is removed");
  });
});

test("a revert does not reboot the last database instance while it is briefly not Ready", async () => {
  const { sim, storage } = await ordinaryCluster();
  const { scheduler } = sim.cluster;
  let [othersFail, backAt] = [false, 0];
  const failsOn = ({ hostname }: Machine) =>
    hostname === "c1" ? scheduler.now < backAt : othersFail;
  Object.assign(storage.addDatabase("pg", ["c1", "c2", "c3"]), { failsOn, budget: undefined });
  declareUpgrade(sim);
  sim.before("drain c1", () =>
    scheduler.after(100, () => {
      othersFail = true;
    }),
  );
  await sim.up();
  backAt = scheduler.now + 150;
  expect(disruptionsOf(await goBack(sim))).toEqual([]);
});

test("a revert goes ahead if the upgrade makes a database's only instance crash now and then", async () => {
  const { sim, storage } = await ordinaryCluster();
  const crashes = { on: isUpgraded, afterSeconds: 30 };
  Object.assign(storage.addDatabase("pg", ["c1"]), { crashes, budget: undefined });
  sim.user.looksForStops = false;
  declareUpgrade(sim);
  await sim.up();
  expect((await goBack(sim)).error).toBe("");
});

test("a node that hangs in its shutdown has to be power-cycled, which the wait says too", async () => {
  const { sim } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
  const machine = sim.machine("w1");
  const hang = spyOn(machine, "reboot").mockImplementation(() => {
    machine.stage = "rebooting";
  });
  declareUpgrade(sim);
  const run = await sim.up();
  expectFailed(run, ["node-not-back", "has not finished its shutdown"]);
  expect(run.remedies[0]).toMatchObject({ instruction: expect.stringMatching(/^Power-cycle w1/) });
  expect(run.log.join("\n")).toMatch(/after 5m: .*shutdown\n.*if stuck: Power-cycle w1/);

  const hint = "hangs in its shutdown, power-cycle it";
  expect((await sim.up()).error).toContain(hint);
  expect(await previewText(sim)).toContain(hint);

  hang.mockRestore();
  sim.powerCycle("w1");
  sim.wait(300);
  await converge(sim);
});

test.each([false, true])("all reboots of a node are alike (kexec: %s)", async (kexec) => {
  const { sim } = await ordinaryCluster({ controlPlane: 1 });
  sim.stack.node("c1").kexec = kexec;
  const reboot = spyOn(FakeTalos.prototype, "reboot");
  await expectOneRun(sim);
  sim.stack.patch("needsReboot");
  await converge(sim);
  await sim.reboot("c1");
  expect(reboot.mock.calls.map(([, how]) => how)).toEqual([{ kexec }, { kexec }, { kexec }]);
});

test("a volume that does not attach is quoted from its event, and the advice is to go back", async () => {
  const { sim, workloads } = await ordinaryCluster({ controlPlane: 1 });
  workloads.add("StatefulSet", "photos", { cannotPullOn: isUpgraded });
  const event = { type: "Warning", message: "AttachVolume.Attach failed" };
  const { answer } = FakeKubernetes.prototype;
  spyOn(FakeKubernetes.prototype, "answer").mockImplementation(async function (
    this: Json,
    ...args
  ) {
    if (String(args[0]).includes("/apps/events")) return { items: [event] };
    const text = JSON.stringify(await answer.apply(this, args as never));
    return text && JSON.parse(text.replace(/"ImagePullBackOff",[^}]*/g, '"ContainerCreating"'));
  });
  declareUpgrade(sim);
  const run = await sim.up();
  expectFailed(run, ["halted", event.message]);
  expect(actionsOf(run)[0]).toBe("go-back");
  expect((await goBack(sim)).error).toBe("");
});

describe("a failure that is final is not offered more time", () => {
  test("if the installer has exited", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1 });
    const full = new ClientError("rejected", "write /boot/B/vmlinuz: no space left on device");
    const install = spyOn(FakeTalos.prototype, "install").mockRejectedValue(full);
    declareUpgrade(sim);
    const run = await sim.up();
    expect([codesOf(run), actionsOf(run)]).toEqual([["not-installed"], ["repair"]]);
    install.mockRestore();
    await converge(sim);
  });

  test("if the registry does not have the image", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1 });
    const missing = new ClientError("unavailable", "not found");
    spyOn(FakeTalos.prototype, "pullImage").mockRejectedValue(missing);
    declareUpgrade(sim);
    expect(actionsOf(await sim.up())).not.toContain("wait");
  });
});

test.each([
  ["before the first node", true],
  ["at a node's gate", false],
])(
  "storage that is degraded %s is to be repaired where its copy has failed",
  async (_, looksAhead) => {
    const { sim } = await ordinaryCluster({ storage: "ceph" });
    sim.user.looksForStops = looksAhead;
    sim.inject("replicaFailed", "c2");
    sim.wait(300);
    declareUpgrade(sim);
    const run = await sim.up();
    expect(run.remedies[0], run.error).toMatchObject({
      instruction: expect.stringMatching(/^Repair the storage on c2,/),
    });
  },
);

describe("a revert that stops at storage", () => {
  test("does not advise a pause for a node that is already back", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph" });
    let hasDied = false;
    storage.failsOn = (machine) => {
      hasDied ||= machine.hostname === "c2" && isUpgraded(machine);
      return machine.hostname === "c2" && hasDied;
    };
    declareUpgrade(sim);
    await sim.up();
    const run = await goBack(sim);
    expectFailed(run, ["storage-degraded", /osd.* on c2/]);
    expectFailed(run, [
      "storage-degraded",
      { instruction: "Going back on c2 has not repaired the copy" },
    ]);
    expect(run.error).not.toContain("paused: true");
  });

  test("says when going on is safe, if no pod shows which copy has failed", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph" });
    storage.failsOn = isUpgraded;
    // An OSD that Ceph has marked down keeps running, so its pod is Ready.
    const ready = { conditions: [{ type: "Ready", status: "True" }] };
    rewriteApi(/\/pods(\?|$)/, (answer) => ({
      ...answer,
      items: answer.items?.map((pod: Json) =>
        pod.metadata.labels?.app === "rook-ceph-osd" ? { ...pod, status: ready } : pod,
      ),
    }));
    declareUpgrade(sim);
    await sim.up();
    const run = await goBack(sim);
    expectFailed(run, ["storage-degraded", { instruction: /all are on c1, .*safe to/ }]);
    await converge(sim, { allow: advisedSkips(run) });
  });
});

test("an edit is not rolled back if a kubelet is only reachable five minutes after its boot", async () => {
  const { sim } = await ordinaryCluster();
  const { probePods, scheduler } = sim.cluster;
  const read = probePods.read.bind(probePods);
  const unreachable = throwing(new ApiError(500, "dial tcp: connect: no route to host"));
  probePods.read = (path, ...rest) => {
    const [podPath = "", query] = path.split("/log?");
    const machine = query && sim.machine(read(podPath, ...rest).spec.nodeName);
    return machine && scheduler.now - machine.bootedAt < 300 ? unreachable() : read(path, ...rest);
  };
  sim.wait(600);
  sim.stack.patch("needsReboot");
  await converge(sim);
});

test.each([
  ["before the first node", true],
  ["at a node's gate", false],
])("a health check that fails %s names a node that was cordoned by hand", async (_, looksAhead) => {
  const { sim } = await ordinaryCluster({ workers: 1, stack: { healthChecks: [backupCheck] } });
  sim.user.looksForStops = looksAhead;
  declareUpgrade(sim);
  sim.cordonByHand("w1");
  sim.injectFor(9000, "backupRunning");
  const run = await sim.up();
  expect(run.remedies).toContainEqual({ action: "uncordon", hostnames: ["w1"] });
});
