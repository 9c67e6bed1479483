/** What the operator reads before, during and after a run. */
import { describe, expect, test } from "vitest";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import { howBlocked } from "../../../lib/rollout/model/plan.ts";
import { formatEnding } from "../../../lib/rollout/progress/ending.ts";
import { formatRows } from "../../../lib/rollout/progress/rows.ts";
import { plainStyle, type Style, screenStyle, withoutMarks } from "../../../lib/util/style.ts";
import { Simulation } from "../simulation.ts";
import { recordUp } from "../support/record-up.ts";
import { otherSchematic } from "../support/stack.ts";

async function beforeUpgrade(workers = 1, controlPlane = 3): Promise<Simulation> {
  const sim = await Simulation.running({ controlPlane, workers });
  sim.stack.talosVersion = "v1.14.2";
  return sim;
}

async function beforeHalt(): Promise<Simulation> {
  const sim = await beforeUpgrade();
  sim.cluster.workloads.add("DaemonSet", "driver").failsOn = ({ image }) =>
    image.talosVersion === "v1.14.2";
  sim.wait(600);
  return sim;
}

/** Runs `pulumi up`, and returns the live rows after each event. */
const recordRows = async (sim: Simulation) =>
  (await recordUp(sim)).history.map((run) => formatRows(run, run.at).join("\n"));

describe("the live rows", () => {
  test.each([1, 3])("explain a reboot without raw errors, with %i API servers", async (count) => {
    const screens = (await recordRows(await beforeUpgrade(1, count))).join("\n");
    expect(screens).toMatch(/c1 +rebooting +\w+\n +waiting for c1 .* to come back: no answer yet/);
    expect(screens).not.toMatch(/refused|readyz|dial|timed out|it is booting;/);
  });

  test.each(["wrongClusterDns", "crashEtcd"] as const)(
    "do not say verifying during the rollback of %s",
    async (patch) => {
      const sim = await Simulation.running();
      sim.stack.patch(patch);
      const { history, summary } = await recordUp(sim);
      const phases = history.flatMap(({ nodes }) => nodes[0]?.activity?.phase ?? []);
      expect(phases.slice(phases.indexOf("rolling back"))).not.toContain("verifying");
      expect(phases.at(-1)).toBe("rolling back");
      expect(summary).toMatch(/c1 +failed .* rolled back\n/);
    },
  );

  test("name the workload that a wait is for, and only later the time limit", async () => {
    const waits = (await recordRows(await beforeHalt())).filter((rows) => rows.includes("driver"));
    expect(waits[0]).toMatch(/c1 +degraded.*\n +waiting for the cluster.*DaemonSet apps\/driver/);
    expect(waits[0]).not.toContain("stops waiting");
    expect(waits.at(-1)).toContain("if nothing changes, phoebe stops waiting in 1m");
  });

  test("do not count the node that has broken a workload as done, nor the next as begun", async () => {
    const rows = (await recordRows(await beforeHalt())).find((each) => each.includes("driver"));
    expect(rows).toMatch(/0 of 4 nodes done.*c2 +pending\n +c3/s);
  });

  test("show the wait below the last node, if that one has broken a workload", async () => {
    const sim = await beforeUpgrade();
    sim.cluster.workloads.add("DaemonSet", "driver").failsOn = ({ hostname, image }) =>
      hostname === "w1" && image.talosVersion === "v1.14.2";
    sim.wait(600);
    expect((await recordRows(sim)).join("\n")).toMatch(/w1 +degraded.*\n +waiting .*apps\/driver/);
  });

  test("do not call a node pending between the two passes of a Kubernetes upgrade", async () => {
    const sim = await Simulation.running({ workers: 1 });
    sim.stack.kubernetesVersion = "v1.36.0";
    const screens = (await recordRows(sim)).join("\n");
    expect(screens).toMatch(/c1 +pending\n +c2 +in progress.*\n +c3 +verifying/);
    expect(screens).not.toMatch(/c3 +verifying.*c3 +pending/s);
  });

  test("of a large cluster fit on the screen", async () => {
    const screens = await recordRows(await beforeUpgrade(11));
    expect(Math.max(...screens.map((rows) => rows.split("\n").length))).toBeLessThan(8);
    expect(screens.join("\n")).toMatch(/13 of 14 nodes done\n +w\d+ +rebooting/);
  });
});

describe("the screen's style", () => {
  test("adds only colors and blank lines", async () => {
    const sim = await beforeHalt();
    const plan = await sim.preview();
    const { history } = await recordUp(sim);
    const screenIn = (style: Style) => [
      ...formatPlan(plan, style),
      ...history.flatMap((run) => [
        ...formatRows(run, run.at, style),
        ...formatEnding(run, run.at, style),
      ]),
    ];
    expect(screenIn(screenStyle).map(withoutMarks).filter(Boolean)).toEqual(screenIn(plainStyle));
  });

  test("sets a halt and its commands apart", async () => {
    const run = (await recordUp(await beforeHalt())).history.at(-1) ?? expect.unreachable();
    const text = formatEnding(run, run.at, screenStyle).join("\n");
    const verdict = "The rollout is halted, because c1 became unhealthy during it:";
    expect(text).toContain(`\n\n${screenStyle.danger(verdict)}`);
    expect(text).toContain(screenStyle.command("PHOEBE_ALLOW=downgrade/v1.14.2 pulumi up"));
  });
});

describe("the plan", () => {
  test("is wholly blocked if a way back lacks its override", async () => {
    const sim = await beforeHalt();
    await sim.up();
    sim.stack.talosVersion = "v1.14.1";
    expect(howBlocked(await sim.preview())).toBe("wholly");
    expect(howBlocked(await sim.preview({ allow: ["downgrade/v1.14.2"] }))).toBeUndefined();
  });

  test("is only partly blocked if another node has work", async () => {
    const sim = await beforeHalt();
    const { work } = await sim.preview();
    await sim.up();
    sim.stack.talosVersion = "v1.14.1";
    expect(howBlocked({ ...(await sim.preview()), work })).toBe("partly");
  });

  test("of a halted rollout says so first", async () => {
    const sim = await beforeHalt();
    await sim.up();
    expect((await recordUp(sim)).planLines[0]).toBe(
      "The rollout is halted, which holds back 3 nodes of this plan.",
    );
  });

  test.each([{ talosVersion: "v1.14.2" }, { schematicId: otherSchematic }])(
    "of a resumed upgrade has one entry for each node: %j",
    async (edit) => {
      const sim = await Simulation.running({ workers: 1 });
      Object.assign(sim.stack, edit);
      sim.after("upgrade c2", () => sim.kill());
      await sim.up();
      sim.wait(200);

      const { planLines, summary } = await recordUp(sim);
      const entries = planLines.flatMap((line) => /^(\w\d) {3}/.exec(line)?.[1] ?? []);
      expect(entries.toSorted()).toEqual(["c1", "c2", "c3", "w1"]);
      expect(planLines.join("\n")).not.toMatch(/install|unverified|halted/);
      expect(summary).toMatch(/4 of 4 nodes done.*\n +c1 +done .*Talos changed earlier/);
    },
  );
});

describe("the summary of an adoption", () => {
  test("says that no machine was changed, and only once", async () => {
    const sim = Simulation.unmanaged({ workers: 1 });
    expect((await recordUp(sim)).summary).toMatch(/4 nodes adopted in .* No machine was changed/);
    expect((await recordUp(sim)).summary).not.toContain("adopted");
  });

  test("does not say so if the same run has changed the machines", async () => {
    const sim = Simulation.unmanaged({ workers: 1 });
    sim.stack.talosVersion = "v1.14.2";
    expect((await recordUp(sim)).summary).not.toMatch(/adopted|No machine/);
  });
});

test("the summary of a halt books the wait on the node that has caused it", async () => {
  const { summary } = await recordUp(await beforeHalt());
  const [total = 0, own = 0] = [...summary.matchAll(/(\d+)m(\d\d)s/g)].map(
    ([, minutes, seconds]) => 60 * Number(minutes) + Number(seconds),
  );
  expect(own).toBeGreaterThan(total - 30);
  expect(summary).toMatch(/c1 +unhealthy .*\n +c2 +not started\n/);
});

test("checks outside PHOEBE_PROBE_SUBNET get one note in the summary, and no warning", async () => {
  const { summary, log } = await recordUp(await beforeUpgrade(), [], plainStyle, "192.0.2.0/24");
  expect([...log, summary].join("\n").match(/.*PHOEBE_PROBE_SUBNET/g)).toEqual([
    expect.stringMatching(/^Note: addresses outside 192.0.2.0\/24 were not checked/),
  ]);
});

test("the plan names the device that it erases, with its size and model", async () => {
  const sim = new Simulation({ controlPlane: 1 });
  const [verdict] = formatPlan(await sim.preview());
  expect(verdict).toContain("Erases /dev/sda (69 GB, QEMU HARDDISK) on c1.");
});
