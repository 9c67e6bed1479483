/** Tests what a worker gains by writing phoebe's annotations, or a false status, to its own Node. */
import { describe, expect, test } from "vitest";
import { converge, expectStopped, killUpAfter, previewText, smallCluster } from "./helpers.ts";
import type { Simulation } from "./simulation.ts";
import { actionsOf, oneRunNamesOf } from "./stops.ts";

function annotate(sim: Simulation, name: string, value: string | null): void {
  sim.cluster.patchNode("w1", { metadata: { annotations: { [`phoebe.dev/${name}`]: value } } });
}

describe("an annotation that phoebe has not written", () => {
  test.each(["unverified", "cordoned"])(
    "does not move a worker's upgrade ahead: %s",
    async (name) => {
      const sim = await smallCluster();
      annotate(sim, name, '{"kind":"upgrade"}');
      sim.stack.talosVersion = "v1.14.2";
      const upgrades = (await converge(sim)).changes.filter((change) =>
        change.startsWith("upgrade"),
      );
      expect(upgrades).toEqual(["upgrade c1", "upgrade w1"]);
    },
  );

  test("does not let a worker through a halt", async () => {
    const sim = await smallCluster();
    sim.stack.patch("breakPods");
    await sim.up();
    annotate(sim, "unverified", "{}");
    expectStopped(await sim.up(), "halted");
  });

  test("does not lift an administrator's cordon", async () => {
    const sim = await smallCluster();
    sim.cluster.patchNode("w1", { spec: { unschedulable: true } });
    annotate(sim, "cordoned", "noon");
    await sim.up();
    expect(sim.isCordoned("w1")).toBe(true);
  });

  test("does not plan a reboot", async () => {
    const sim = await smallCluster();
    annotate(sim, "installed", `${sim.machine("w1").bootId} other:v1.14.2`);
    expect(await previewText(sim)).toBe("");
  });
});

describe.each(["unverified", "cordoned", "installed", "config-hashes"])(
  "phoebe's annotation %s",
  (name) => {
    async function alteredAfterKill(value: string | null) {
      const sim = await smallCluster();
      sim.stack.talosVersion = "v1.14.2";
      await killUpAfter(sim, "install w1");
      annotate(sim, name, value);
      return sim;
    }

    test.each([
      ["edited", "{}"],
      ["removed", null],
    ])("stops the rollout once it is %s, until one run allows the drift", async (_, value) => {
      const sim = await alteredAfterKill(value);
      const stop = await sim.up();
      expectStopped(stop, `phoebe.dev/${name}`);
      expect([actionsOf(stop), oneRunNamesOf(stop)]).toEqual([["pause", "allow"], ["drift/w1"]]);

      await converge(sim, { allow: oneRunNamesOf(stop) });
      expect([sim.isCordoned("w1"), await previewText(sim)]).toEqual([false, ""]);
    });

    test("stops no run if it was edited on a paused node", async () => {
      const sim = await alteredAfterKill("{}");
      sim.stack.node("w1").paused = true;
      expect(await sim.up()).toMatchObject({ outcome: "succeeded", changes: [] });
    });
  },
);

test("a revert replaces an installation whose record was removed", async () => {
  const sim = await smallCluster();
  const { talosVersion } = sim.stack;
  sim.stack.talosVersion = "v1.14.2";
  await killUpAfter(sim, "install w1");
  annotate(sim, "installed", null);
  sim.stack.talosVersion = talosVersion;
  const { changes } = await converge(sim, { allow: ["drift/w1", "downgrade/v1.14.2"] });
  expect([changes.includes("upgrade w1"), await previewText(sim)]).toEqual([true, ""]);
});

test.each(["config-hashes", "image", "generation"])(
  "a removed %s is recorded again with consent, and nothing else changes",
  async (name) => {
    const sim = await smallCluster();
    annotate(sim, name, null);
    expectStopped(await sim.up(), `phoebe.dev/${name}`);
    expect((await converge(sim, { allow: ["drift/w1"] })).changes).toEqual([]);
    expect(await previewText(sim)).toBe("");
  },
);

test("a removed generation permits no reinstall", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").generation = 2;
  await sim.up();
  annotate(sim, "generation", null);
  sim.losePulumiState();
  sim.wipe("w1");
  sim.wait(120);
  expectStopped(await sim.up(), "phoebe.dev/generation");
});

describe("a worker that removes the record of its failed upgrade", () => {
  async function afterFailedUpgrade() {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("losesDiskOnReboot", "w1");
    sim.stack.talosVersion = "v1.14.2";
    await sim.up();
    annotate(sim, "unverified", null);
    return sim;
  }

  test("does not let the upgrade spread", async () => {
    const sim = await afterFailedUpgrade();
    expectStopped(await sim.up(), "phoebe.dev/unverified");
  });

  test("is not verified by the reboot of another node", async () => {
    const sim = await afterFailedUpgrade();
    expectStopped(await sim.reboot("w2"), "phoebe.dev/unverified");
    expect(sim.isCordoned("w1")).toBe(true);
  });

  test("can be removed", async () => {
    const sim = await afterFailedUpgrade();
    expect((await sim.removeNode("w1", "reset")).error).toBe("");
  });
});

describe("an annotation that is altered during a run", () => {
  test.each([
    ["config-hashes", "install c1"],
    ["config-hashes", "drain w1"],
    ["unverified", "install w1"],
    ["installed", "upgrade w1"],
    ["unverified", "upgrade w1"],
  ])("stops that run and the next: %s after %s", async (name, call) => {
    const sim = await smallCluster({ workers: 2 });
    sim.stack.talosVersion = "v1.14.2";
    sim.after(call, () => annotate(sim, name, null));
    const { error, changes } = await sim.up();
    expect(error).toContain(`phoebe.dev/${name}`);
    expect(changes).not.toContain("drain w2");
    expectStopped(await sim.up(), `phoebe.dev/${name}`);
  });

  test("stops the reboot of another node", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.stack.patch("needsReboot", "w2");
    sim.after("drain w2", () => annotate(sim, "image", null));
    const { error, changes } = await sim.up();
    expect(error).toContain("phoebe.dev/image");
    expect(changes).not.toContain("reboot w2");
  });

  test("does not get its node adopted together with a new node", async () => {
    const sim = await smallCluster();
    sim.addNode("w2");
    sim.after("applyConfig w2", () => annotate(sim, "config-hashes", null));
    expect((await sim.up()).error).toContain("phoebe.dev/config-hashes");
  });
});

// The kubelet is the authority on its Node's status, so phoebe cannot tell these from real faults.
test.each([
  ["NotReady", { conditions: [{ type: "Ready", status: "False" }] }],
  ["unregistered", { nodeInfo: { bootID: "" } }],
])("a worker that claims to be %s is repaired first, with a warning", async (_, status) => {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.kubeletLies.set("w2", status);
  sim.stack.patch("kubelet");
  const { changes, log } = await sim.up();
  expect(changes).toEqual(["w2", "c1", "w1"].map((name) => `applyConfig ${name} no-reboot`));
  expect(log.join("\n")).toContain("warning: w2 has an earlier problem");
});
