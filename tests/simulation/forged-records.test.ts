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
    ])("blocks its node once it is %s, until one run allows the drift", async (_, value) => {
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

test("removed config hashes are recorded again with consent, and nothing else changes", async () => {
  const sim = await smallCluster();
  annotate(sim, "config-hashes", null);
  expectStopped(await sim.up(), "phoebe.dev/config-hashes");
  expectStopped(await sim.up(), "phoebe.dev/config-hashes");
  expect((await converge(sim, { allow: ["drift/w1"] })).changes).toEqual([]);
  expect(await previewText(sim)).toBe("");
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
