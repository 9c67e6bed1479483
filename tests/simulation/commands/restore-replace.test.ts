/** Tests `phoebe restore` on a cluster that has quorum. */
import { describe, expect, test } from "vitest";
import { parseConfig } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  declineConsent,
  expectFailed,
  expectStopped,
  expectSuccess,
  giveLeaseToOtherRun,
  type Reason,
  smallCluster,
} from "../support/helpers.ts";

const replace = { replace: true };
const labelsOf = ({ cluster }: Simulation) => cluster.snapshots.map(({ label }) => label);

/** Gives a new control plane machine its config by hand, and lets it join etcd. */
function joinUndeclaredMember(sim: Simulation, hostname: string): void {
  const machine = sim.addNode(hostname);
  const declared = sim.stack.declare().nodes.find((node) => node.hostname === hostname);
  sim.stack.remove(hostname);
  machine.installed = machine.image;
  machine.persisted = parseConfig(declared?.machineConfig ?? "");
  machine.boot();
  sim.wait(600);
}

describe("restore --replace", () => {
  test("saves a working cluster, restores it, and leaves the workers' disks alone", async () => {
    const sim = await Simulation.running({ workers: 1 });
    sim.machine("w1").volumePaths = ["/var/photos"];
    expectStopped(await sim.restore(), ["has-quorum"]);

    sim.user.askConsent = async () => sim.wait(600);
    const { changes } = await expectSuccess(sim, sim.restore(replace));
    expect(changes.slice(0, 3).sort()).toEqual(["reset c1", "reset c2", "reset c3"]);
    expect(changes.slice(3)).toEqual(["bootstrap c1", "reboot w1"]);
    expect(labelsOf(sim)).toEqual(["first", "rescued-c1", "rescued-c2", "rescued-c3", "restored"]);
    expect(sim.machine("w1").volumePaths).toEqual(["/var/photos"]);
    expect((await converge(sim)).changes).toEqual([]);
  });

  test.each(["POST /apis/coordination", "reset c1", "reset c2", "reset c3", "bootstrap", "reboot"])(
    "succeeds after a kill that follows %s",
    async (call) => {
      const sim = await Simulation.running({ workers: 1 });
      sim.after(call, () => sim.kill());
      expect((await sim.restore(replace)).outcome).toBe("killed");
      expect((await expectSuccess(sim, sim.restore(replace))).changes).toContain("bootstrap c1");
    },
  );

  test("wipes a member again that has joined the old cluster before the others were wiped", async () => {
    const sim = await Simulation.running();
    sim.after("snapshotEtcd c3", () => {
      for (const hostname of ["c2", "c3"]) sim.injectFor(60, "unreachable", hostname);
    });
    const { changes } = await expectSuccess(sim, sim.restore(replace));
    expect(changes.slice(3)).toEqual(["reset c1", "bootstrap c1"]);
  });

  test("does not boot a member into a config that was staged by hand", async () => {
    const sim = await Simulation.running();
    sim.drift("c3", "crashEtcd", "staged");
    await expectSuccess(sim, sim.restore(replace));
    expect(sim.differences()).toEqual([]);
  });

  test("saves the members again if a power cut has prevented their wipes", async () => {
    const sim = await Simulation.running();
    for (const machine of sim.cluster.machines) {
      const { reset } = machine;
      machine.reset = () => {
        machine.reset = reset;
        machine.reboot();
      };
    }
    // The old cluster works again by the time that the last member is back.
    sim.after("reset c3", () => sim.wait(300));
    await expectSuccess(sim, sim.restore(replace));
    expect(labelsOf(sim).filter((label) => label === "rescued-c1")).toHaveLength(2);
  });

  test("saves a member whose etcd has failed while the prompt was open", async () => {
    const sim = await Simulation.running();
    sim.user.askConsent = async () => {
      sim.injectUntil("reset c3", "etcdDown", "c3");
      sim.wait(60);
    };
    await expectSuccess(sim, sim.restore(replace));
    expect(labelsOf(sim)).toContain("rescued-c3");
  });

  test.each<[string, (sim: Simulation) => unknown, Reason]>([
    ["the user declines", declineConsent, "declined"],
    ["the data cannot be saved", (sim) => sim.inject("snapshotFails"), ["snapshot-failed"]],
    ["a member does not answer", (sim) => sim.inject("unreachable", "c3"), ["etcd-data-unknown"]],
    [
      "a member holds a volume",
      (sim) => Object.assign(sim.machine("c2"), { volumePaths: ["/var/photos"] }),
      ["only-copy", "c2:/var/photos"],
    ],
    [
      "only etcd knows of an undeclared member",
      (sim) => {
        sim.stack.remove("c3");
        sim.inject("unreachable", "c3");
        sim.cluster.hasDiscovery = false;
        // The stop has to come before the prompt.
        declineConsent(sim);
      },
      ["undeclared-members", "c3"],
    ],
    [
      "an undeclared member joins while the prompt is open",
      (sim) => {
        sim.cluster.hasDiscovery = false;
        sim.user.askConsent = async () => joinUndeclaredMember(sim, "c4");
      },
      ["undeclared-members", "c4"],
    ],
    [
      "it loses the lease while it saves the data",
      (sim) => sim.after("snapshotEtcd", () => giveLeaseToOtherRun(sim)),
      ["other-run", "has taken the lease"],
    ],
    [
      "another run is changing the cluster",
      (sim) => {
        giveLeaseToOtherRun(sim);
        sim.after("GET /apis/coordination", () => giveLeaseToOtherRun(sim));
      },
      ["other-run"],
    ],
  ])("wipes nothing if %s", async (_, arrange, reason) => {
    const sim = await Simulation.running();
    arrange(sim);
    expectStopped(await sim.restore(replace), reason);
  });
});

test("an alarm that comes back with the file is disarmed", async () => {
  const sim = await smallCluster();
  sim.cluster.alarm = "CORRUPT";
  await expectSuccess(sim, sim.restore(replace));
  const rescued = sim.cluster.snapshots.find(({ label }) => label === "rescued-c1");
  const { log } = await expectSuccess(sim, sim.restore({ ...replace, path: rescued?.path }));
  expect(log.join()).toMatch(/disarming.*CORRUPT/);
  expect(sim.cluster.alarm).toBeUndefined();
});

describe("after a restore has stopped before the workers", () => {
  async function unfinishedRestore() {
    const sim = await smallCluster({ workers: 2 });
    const heal = sim.inject("unreachable", "w1");
    expectFailed(await sim.restore(replace), ["restore-unfinished", "w1"]);
    heal();
    return sim;
  }

  test("a restore a week later is not taken for the rest of it", async () => {
    const sim = await unfinishedRestore();
    sim.wait(7 * 86400);
    expectStopped(await sim.restore(), ["restore-expired"]);
  });

  test("it is finished without --replace", async () => {
    const sim = await unfinishedRestore();
    expect((await expectSuccess(sim, sim.restore())).changes).toEqual(["reboot w2"]);
  });

  test("--replace restores etcd again, and says how to finish instead", async () => {
    const sim = await unfinishedRestore();
    sim.user.askConsent = async ({ warnings }) => expect(warnings.join()).toMatch("omit --replace");
    expect((await expectSuccess(sim, sim.restore(replace))).changes).toContain("bootstrap c1");
  });
});

test("a restore that has waited more than an hour can still be finished", async () => {
  const sim = await smallCluster({ workers: 2, stack: { nodeTimeoutSeconds: 4000 } });
  const heal = sim.inject("unreachable", "w1");
  expect((await sim.restore(replace)).seconds).toBeGreaterThan(3600);
  heal();
  expect((await expectSuccess(sim, sim.restore())).changes).toEqual(["reboot w2"]);
});

describe("a restore with an older version declared", () => {
  async function revertedAfter(key: "talosVersion" | "kubernetesVersion", version: string) {
    const sim = await Simulation.running({ workers: 1, stack: { talosVersion: "v1.13.4" } });
    const older = sim.stack[key];
    sim.stack[key] = version;
    await converge(sim);
    sim.stack[key] = older;
    return sim;
  }

  test.each([
    ["talosVersion", "v1.14.2", "restore-keeps-talos"],
    ["kubernetesVersion", "v1.36.2", "restore-keeps-kubernetes"],
  ] as const)("stops before the wipe until %s is %s again", async (key, version, code) => {
    const sim = await revertedAfter(key, version);
    const run = await sim.restore(replace);
    expectStopped(run, [code, { advice: { action: "set-version", key, version } }]);
    expect(run.changes).toEqual([]);

    sim.stack[key] = version;
    await expectSuccess(sim, sim.restore(replace));
    await converge(sim);
  });

  test("succeeds once Talos has been rolled back by hand", async () => {
    const sim = await revertedAfter("talosVersion", "v1.14.2");
    for (const hostname of ["w1", "c1", "c2", "c3"]) {
      expectStopped(await sim.restore(replace), ["restore-keeps-talos"]);
      sim.upgradeByHand(hostname, "v1.13.4");
      sim.wait(300);
    }
    // The older etcd cannot read the newer one's data.
    for (const hostname of ["c1", "c2", "c3"])
      sim.injectUntil(`reset ${hostname}`, "etcdDown", hostname);
    sim.wait(300);
    await expectSuccess(sim, sim.restore(replace));
    await converge(sim);
  });

  test.each([
    ["talosVersion", "v1.13.5"],
    ["kubernetesVersion", "v1.35.2"],
  ] as const)("succeeds if only the patch version of %s is older", async (key, version) => {
    const sim = await revertedAfter(key, version);
    await expectSuccess(sim, sim.restore(replace));
  });
});
