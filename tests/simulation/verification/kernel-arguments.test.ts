/** A schematic's kernel arguments have to reach the kernel. The machines here boot with GRUB. */

import { describe, expect, test } from "vitest";
import { readStatus } from "../../../lib/operations/status.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectRefused,
  killUpAfter,
  previewText,
  rewriteTalos,
  smallCluster,
  upgradedBy,
} from "../support/helpers.ts";
import { planRun } from "../support/plan-run.ts";
import { oneRunNamesOf } from "../support/stops.ts";

const cure = { machine: { install: { grubUseUKICmdline: true } } };
const inConfig = (...extraKernelArgs: string[]) => ({ machine: { install: { extraKernelArgs } } });
const legacy = inConfig("iommu=pt");

function expectOnAll({ cluster }: Simulation, argument: string) {
  for (const { kernelArguments } of cluster.machines) expect(kernelArguments).toContain(argument);
}

async function problemsInStatus(sim: Simulation): Promise<string> {
  const declared = sim.stack.declare();
  let problems = "not read";
  await sim.command(async (context) => {
    const { nodes } = await readStatus(
      context,
      declared,
      await planRun(context, declared, "preview"),
    );
    problems = nodes.flatMap((node) => node.problems).join();
  });
  return problems;
}

describe("a new argument that GRUB ignores", () => {
  async function adding(schematicId = "iommu", before = "plain") {
    const sim = await smallCluster({ controlPlane: 3, stack: { schematicId: before } });
    sim.stack.schematicId = schematicId;
    return sim;
  }

  /** The machines claim to use systemd-boot, so that only the reboot shows the problem. */
  async function addingUnnoticed(schematicId?: string, before?: string) {
    const sim = await adding(schematicId, before);
    rewriteTalos("kernelBoot", (boot) => ({ ...boot, bootedWithUki: true }));
    return sim;
  }

  test("is refused before any node reboots", async () => {
    expectRefused(await (await adding()).up(), "kernel-arguments", "check/kernel-arguments/c1");
  });

  test("stops this run and the next at the first node, if the plan could not tell", async () => {
    const sim = await addingUnnoticed();
    const run = await sim.up();
    expectFailed(run, ["verification-failed", "kernel argument iommu=pt"]);
    expect(upgradedBy(run)).toEqual(["c1"]);
    const rerun = await sim.up();
    expect(upgradedBy(rerun)).toEqual([]);
    // The argument cannot appear without a reboot, so there is nothing to wait for.
    expect(rerun.seconds).toBeLessThan(100);
  });

  test.each([
    ["refusal", adding],
    ["stop", addingUnnoticed],
  ])("arrives by the steps that the %s prints", async (_, add) => {
    const sim = await add();
    expect((await sim.up()).error).toContain("grubUseUKICmdline");
    sim.stack.patch(cure);
    sim.stack.schematicId = "plain";
    await converge(sim);
    sim.stack.schematicId = "iommu";
    await converge(sim);
    expectOnAll(sim, "iommu=pt");
  });

  test("may be a removal, which is refused until GRUB uses the schematic", async () => {
    const sim = await adding("noPti");
    expectRefused(await sim.up(), "kernel-arguments", "check/kernel-arguments/c1");
    sim.stack.patch(cure);
    sim.stack.schematicId = "plain";
    await converge(sim);
    sim.stack.schematicId = "noPti";
    await converge(sim);
  });

  test("may be a removal, which fails the first node if the plan could not tell", async () => {
    const run = await (await addingUnnoticed("noPti")).up();
    expectFailed(run, ["verification-failed", "argument pti, which its schematic removes"]);
    expect(upgradedBy(run)).toEqual(["c1"]);
  });

  test("may stay missing with the overrides that the refusal prints", async () => {
    const sim = await adding();
    await converge(sim, { allow: oneRunNamesOf(await sim.up()) });
  });

  test("can be accepted for one node after its reboot", async () => {
    const sim = await addingUnnoticed();
    const allow = oneRunNamesOf(await sim.up());
    expect(upgradedBy(await sim.up({ allow }))).toHaveLength(1);
  });

  test("is noticed after a killed run", async () => {
    const sim = await addingUnnoticed();
    await killUpAfter(sim, "upgrade c1");
    expectFailed(await sim.up(), ["verification-failed", "iommu=pt"]);
  });

  test.each([[[]], [[cure]]])(
    "can be reverted to a value that was missing too, with the patches %j",
    async (patches) => {
      const sim = await addingUnnoticed("iommuOff", "iommu");
      expectFailed(await sim.up(), ["verification-failed", "iommu=off"]);
      sim.stack.schematicId = "iommu";
      for (const patch of patches) sim.stack.patch(patch);
      await converge(sim);
    },
  );

  test("does not keep a verified node on the image that has halted the rollout", async () => {
    const sim = await smallCluster({ workers: 2, stack: { schematicId: "iommu" } });
    sim.cluster.workloads.add("DaemonSet", "driver", {
      failsOn: ({ image }) => image.schematicId === "other",
    });
    sim.wait(30);
    sim.stack.schematicId = "other";
    await sim.up();
    sim.stack.schematicId = "iommu";
    const revert = await sim.up();
    expect(upgradedBy(revert)).toContain("c1");
    await converge(sim, { allow: oneRunNamesOf(revert) });
  });

  test("is neither printed nor stored with a secret value", async () => {
    const sim = await adding("token");
    const refusal = (await sim.up()).error;
    rewriteTalos("kernelBoot", (boot) => ({ ...boot, bootedWithUki: true }));
    const texts = [refusal, (await sim.up()).error, await problemsInStatus(sim)];
    for (const text of [...texts, JSON.stringify(sim.recordOf("c1"))])
      expect(text).not.toContain("Hunter2");
    for (const text of texts) expect(text).toContain("agent.url=(redacted)");
  });

  test("is no problem with systemd-boot", async () => {
    const sim = await adding();
    for (const machine of sim.cluster.machines) machine.bootloader = "sd-boot";
    expect(await previewText(sim)).not.toContain("GRUB");
    await converge(sim);
    expectOnAll(sim, "iommu=pt");
  });

  test("is refused in one edit with the cure, which the installer would not see", async () => {
    const sim = await adding();
    sim.stack.patch(cure);
    expectRefused(await sim.up(), "kernel-arguments", "check/kernel-arguments/c1");
  });
});

describe("an argument from the machine config", () => {
  test("moves to the schematic in two runs, and not in one", async () => {
    const sim = await smallCluster({ patches: [legacy] });
    sim.stack.revert(legacy);
    sim.stack.patch(cure);
    sim.stack.schematicId = "iommu";
    expectRefused(await sim.up(), "kernel-arguments", "check/kernel-arguments/c1");
    sim.stack.schematicId = "plain";
    expect(await previewText(sim)).toContain("true (no effect until Talos is upgraded)");
    await converge(sim);
    sim.stack.schematicId = "iommu";
    await converge(sim);
    expectOnAll(sim, "iommu=pt");
  });

  test.each(["plain", "iommu"])(
    "is not lost in an upgrade with the schematic %s",
    async (schematicId) => {
      const sim = await smallCluster({ patches: [legacy], stack: { schematicId } });
      sim.stack.talosVersion = "v1.14.2";
      expectRefused(await sim.up(), "kernel-arguments", "check/kernel-arguments/c1");
    },
  );

  test.each(["plain", "iommu"])(
    "may be lost with the printed overrides, with the schematic %s",
    async (schematicId) => {
      const sim = await smallCluster({ patches: [legacy], stack: { schematicId } });
      sim.stack.talosVersion = "v1.14.2";
      await converge(sim, { allow: oneRunNamesOf(await sim.up()) });
    },
  );

  test.each(["console=ttyS1,115200", "sysctl.kernel.kexec_load_disabled=1"])(
    "such as %s is not lost where no board or cloud supplies it",
    async (argument) => {
      const sim = await smallCluster({ patches: [inConfig(argument)] });
      sim.stack.talosVersion = "v1.14.2";
      expectRefused(await sim.up(), "kernel-arguments", "check/kernel-arguments/c1");
    },
  );

  test.each([
    ["console=ttyS0", "plain"],
    ["console=ttyAMA0,115200", "board"],
  ])("such as %s may come from the installer of the image %s", async (argument, schematicId) => {
    const sim = await smallCluster({ patches: [inConfig(argument)], stack: { schematicId } });
    sim.stack.talosVersion = "v1.14.2";
    expect((await sim.up()).error).toBe("");
  });

  test("holds no upgrade up if Talos preserves it", async () => {
    const sim = await smallCluster({ patches: [inConfig("net.ifnames=0")] });
    sim.stack.schematicId = "oldLinkNames";
    await converge(sim);
    expectOnAll(sim, "net.ifnames=0");
  });

  test("gets a warning if it names the links, and the cure ends its preservation", async () => {
    const patch = inConfig("net.ifnames=0");
    const sim = await smallCluster({ patches: [patch] });
    sim.stack.revert(patch);
    sim.stack.patch(cure);
    await converge(sim);
    sim.stack.talosVersion = "v1.14.2";
    expect(await previewText(sim)).toContain("may rename");
    sim.stack.schematicId = "oldLinkNames";
    expect(await previewText(sim)).not.toContain("may rename");
  });
});

test("an argument that a node had must be back after its reboot", async () => {
  const sim = await smallCluster({ patches: [cure], stack: { schematicId: "iommu" } });
  sim.machine("c1").grubArguments = [];
  expectFailed(await sim.reboot(), ["verification-failed", "iommu=pt"]);
});

describe("an argument that has always been missing", () => {
  const stack = { schematicId: "iommu" };

  test("stops neither an installation, an upgrade nor a reboot", async () => {
    const sim = new Simulation({ controlPlane: 1, workers: 1, stack });
    expect((await converge(sim)).log.join()).toContain("kernel argument iommu=pt");
    sim.stack.talosVersion = "v1.14.2";
    await converge(sim);
    expect((await sim.reboot()).outcome).toBe("succeeded");
  });

  test("does not count as new if the node's image does not report its schematic", async () => {
    const sim = await smallCluster({ stack });
    rewriteTalos("systemState", (state) => ({ ...state, reportedSchematic: undefined }));
    sim.stack.talosVersion = "v1.14.2";
    await converge(sim);
  });

  test("is in the status until its steps have been followed", async () => {
    const sim = await smallCluster({ stack });
    expect(await problemsInStatus(sim)).toMatch(/iommu=pt.*grubUseUKICmdline/);
    sim.stack.patch(cure);
    await converge(sim);
    expect(await problemsInStatus(sim)).toMatch(/iommu=pt. Unless.*change the schematic/);
    sim.stack.schematicId = "iommuTwice";
    await converge(sim);
    expect(await problemsInStatus(sim)).toBe("");
  });
});
