/**
 * What changes between the plan and the disruption must still prevent the disruption. A "used" machine
 * has Talos on its disk, but no config.
 */
import { describe, expect, test } from "vitest";
import { kubeletImage } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  giveLeaseToOtherRun,
  recordAsOtherRun,
  rewriteMachineStatus,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

describe("a drained node is not rebooted", () => {
  test.each<[string, (sim: Simulation) => unknown, string]>([
    ["has rebooted", (sim) => sim.machine("w1").boot(), "has changed since"],
    ["has got another config", (sim) => sim.drift("w1", "sysctl"), "has changed since"],
    [
      "is shutting down",
      (sim) => rewriteMachineStatus(sim.machine("w1"), { stage: "shutting down" }),
      "has changed since",
    ],
  ])("if it %s", async (_, change, reason) => {
    const sim = await smallCluster();
    sim.after("drained w1", () => change(sim));
    const run = await sim.reboot("w1");
    expectFailed(run, ["stale", reason]);
    expect(disruptionsOf(run)).toEqual(["drain w1"]);
  });

  test("if another run has taken it over", async () => {
    const sim = await smallCluster();
    sim.after(
      () => Boolean(sim.recordOf("w1").unverified),
      () => giveLeaseToOtherRun(sim),
    );
    const run = await sim.reboot("w1");
    expectFailed(run, ["other-run", "has taken the lease"]);
    expect(disruptionsOf(run)).toEqual(["drain w1"]);
  });

  test("before its volumes have detached", async () => {
    const sim = await smallCluster();
    const setAttached = (volumesAttached: object[]) =>
      sim.cluster.patchNode("w1", { status: { volumesAttached } });
    let attachedAtReboot: unknown;
    setAttached([{ name: "data" }]);
    sim.after("drained w1", () => sim.later(30, () => setAttached([])));
    sim.before("reboot w1", () => {
      attachedAtReboot = sim.nodeObject("w1").status.volumesAttached;
    });
    await sim.reboot("w1");
    expect(attachedAtReboot).toEqual([]);
  });
});

test("a rollback does not overwrite a config that was applied after the failed one", async () => {
  const sim = await smallCluster();
  sim.stack.patch("crashKubelet", "w1");
  sim.after("applyConfig w1", () => sim.later(1, () => sim.drift("w1", "sysctl")));
  const run = await sim.up();
  expectFailed(run, ["rollback-failed", "does not run the config that this run applied"]);
  expect(run.changes).toEqual(["applyConfig w1 no-reboot"]);
});

test("one planned installation does not erase a disk twice", async () => {
  const sim = new Simulation({ controlPlane: 1 });
  sim.preinstallTalos("c1");
  sim.after(
    (call) => call === "services c1" && sim.machine("c1").runsServices,
    () => sim.wipe("c1"),
  );
  const run = await sim.up();
  expectFailed(run, ["back-in-maintenance"]);
  expect(run.changes).toEqual(["applyConfig c1 maintenance"]);
});

describe("phoebe reboot refuses a machine", () => {
  test("that is still installing Talos", async () => {
    const sim = await smallCluster();
    sim.addNode("w2");
    sim.inject("installFails", "w2");
    await sim.up();
    expectStopped(await sim.reboot("w2"), ["not-yet-installed"]);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["is the node w9", () => rewriteTalos("hostname", () => "w9")],
    [
      "belongs to another cluster, or the CA was rotated",
      (sim) => Object.assign(sim.machine("w1"), { isInOtherCluster: true }),
    ],
  ])("that %s", async (reason, arrange) => {
    const sim = await smallCluster();
    arrange(sim);
    expectStopped(await sim.reboot("w1"), ["wrong-machine", reason]);
  });
});

describe("a Talos upgrade", () => {
  async function pendingUpgrade() {
    const sim = await smallCluster();
    sim.stack.node("w1").talosVersion = "v1.14.2";
    return sim;
  }

  test("is refused if the new version does not support the running Kubernetes", async () => {
    const sim = await smallCluster({
      stack: { talosVersion: "v1.13.3", kubernetesVersion: "v1.31.1" },
    });
    Object.assign(sim.stack, { talosVersion: "v1.14.1", kubernetesVersion: "v1.32.1" });
    expectStopped(await sim.up(), { check: "kubernetes-support" });
  });

  test("evicts no pod if the image cannot be pulled", async () => {
    const sim = await pendingUpgrade();
    sim.inject("pullFails", "w1");
    expectStopped(await sim.up(), ["image-unavailable"]);
  });

  test("does not boot into a config that was staged during the drain", async () => {
    const sim = await pendingUpgrade();
    sim.after("drained w1", () => sim.drift("w1", "crashKubelet", "staged"));
    await converge(sim);
  });

  test("is not repeated if its acknowledgement is lost", async () => {
    const sim = await pendingUpgrade();
    sim.after("upgrade w1", throwing(noAnswer));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "upgrade w1"]);
  });

  test("asks for its reboot again if the request is lost", async () => {
    const sim = await pendingUpgrade();
    sim.before("upgrade w1", throwing(noAnswer));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "upgrade w1"]);
  });
});

test("a step fails if its change has become unsafe since the plan", async () => {
  const sim = await smallCluster();
  sim.stack.patch("sysctl");
  sim.after("applyConfig c1", () => sim.drift("w1", "podSubnet"));
  const run = await sim.up();
  expectFailed(run, ["refused", { nodes: ["w1"], check: "immutable-setting" }]);
  expect(run.changes).toEqual(["applyConfig c1 no-reboot"]);
});

test("phoebe reboot continues if a reboot's acknowledgement is lost", async () => {
  const sim = await smallCluster();
  sim.after("reboot w1", throwing(noAnswer));
  const run = await expectSuccess(sim, sim.reboot("w1"));
  expect(disruptionsOf(run)).toEqual(["drain w1", "reboot w1"]);
});

test("discarding a staged config does not overwrite a manual change", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "w1");
  sim.after("applyConfig w1 staged", () => {
    sim.drift("w1", "volume");
    // The step then plans again, and would revert the change like any other difference.
    sim.before("drain w1", () => sim.kill());
  });
  await sim.up();
  expect(sim.machine("w1").active?.ofKind("UserVolumeConfig")).toHaveLength(1);
});

describe("between the plan and the reboot", () => {
  test("a config is not staged over a kubelet upgrade made during the drain", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    sim.after("drained w1", () => sim.drift("w1", kubeletImage("v1.35.2")));
    expect(disruptionsOf(await sim.up())).not.toContain("reboot w1");
  });

  test("storage is checked again if another node rebooted during the drain", async () => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });
    sim.stack.patch("needsReboot", "w1");
    sim.after("drain w1", () => sim.powerCycle("w2"));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "drain w1", "reboot w1"]);
  });

  test("a node that was uncordoned after its drain is drained again", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    sim.after("drained w1", () => sim.cluster.patchNode("w1", { spec: { unschedulable: null } }));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "drain w1", "reboot w1"]);
  });

  test("a node is not rebooted if another run has replaced its cordon", async () => {
    const sim = await smallCluster();
    const setCordon = (cordoned: boolean) => {
      recordAsOtherRun(sim, "w1", { cordoned });
      sim.cluster.reconcile();
    };
    sim.stack.patch("needsReboot", "w1");
    sim.after("drained w1", () => {
      giveLeaseToOtherRun(sim);
      setCordon(false);
      setCordon(true);
    });
    expect(disruptionsOf(await sim.up())).toEqual(["drain w1"]);
  });

  test("the cordon that kubectl drain sets is not mistaken for a manual one", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    // `kubectl uncordon` leaves phoebe's label on the Node.
    sim.before("drain w1", () => sim.cluster.patchNode("w1", { spec: { unschedulable: null } }));
    await converge(sim);
    expect(sim.isCordoned("w1")).toBe(false);
  });

  test("a machine.install edit is not retried if the node's config has changed", async () => {
    const sim = await smallCluster();
    sim.stack.patch({ machine: { install: { wipe: true } } }, "c1");
    sim.drift("c1", "kubelet", "staged");
    sim.before("applyConfig c1", () => sim.powerCycle("c1"));
    expectStopped(await sim.up(), ["exceeds-plan"]);
  });

  test("a node that has not joined is planned again if it has rebooted meanwhile", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.before("bootstrap c1", () => sim.kill());
    await sim.up();
    sim.stack.patch("kubelet");
    sim.after("dryRun c1", () => {
      sim.drift("c1", "needsReboot", "reboot");
      sim.wait(60);
    });
    expectStopped(await sim.up(), ["exceeds-plan"]);
  });

  test("a node that joins just before its reboot is verified", async () => {
    const sim = await smallCluster({ workers: 0 });
    sim.addNode("w1");
    const startKubelet = sim.inject("kubeletDown", "w1");
    await sim.up();
    sim.stack.patch("haltBoot", "w1");
    sim.before("reboot w1", () => {
      startKubelet();
      sim.machine("w1").kubelet.follow(true, 0);
      sim.machine("w1").reportedReady.follow(true, 0);
      sim.cluster.reconcile();
    });
    expectFailed(await sim.up(), ["not-rolled-back", "not allowed outside of /var"]);
    expect(sim.recordOf("w1")).toHaveProperty("unverified");
  });

  test("a used machine that joins while it pulls its image is drained first", async () => {
    const sim = await smallCluster({ workers: 0 });
    sim.addNode("w1");
    sim.preinstallTalos("w1");
    const startKubelet = sim.inject("kubeletDown", "w1");
    sim.before("pullImage w1", () => {
      startKubelet();
      sim.wait(30);
    });
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "upgrade w1"]);
  });
});
