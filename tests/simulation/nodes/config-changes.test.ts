/**
 * Applying a config: dry run, try mode, verification and rollback. In try mode, Talos reverts a
 * config after a timeout unless phoebe confirms it by applying it again.
 */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { isUnverified } from "../../../lib/rollout/model/node-state.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import { noAnswer } from "../model/process.ts";
import { FakeTalos } from "../model/talos-api.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  rewriteApi,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

describe("a config that Talos rejects", () => {
  test.each(["rejected", "rejectedReboot"] as const)(
    "causes no drain, rollback or reboot (%s)",
    async (patch) => {
      const sim = await smallCluster();
      sim.stack.patch(patch);
      expectStopped(await sim.up(), { check: "rejected-config" });
      // A node that did not answer the plan's dry run is asked again in its turn.
      const spy = vi.spyOn(FakeTalos.prototype, "validateConfig");
      onTestFinished(() => spy.mockRestore());
      spy.mockRejectedValue(new ClientError("unavailable", "no answer"));
      expectStopped(await sim.up(), ["config-rejected", '"(redacted)": remove it']);
      expect(sim.isCordoned("c1")).toBe(false);
    },
  );

  test.each([
    ["no-reboot", ["kubelet"], false],
    ["no-reboot", ["network"], false],
    ["try", ["network"], false],
    ["staged", ["needsReboot"], false],
    // The firewall rule has been tried and confirmed by then.
    ["staged", ["network", "needsReboot"], true],
  ] as const)(
    "after its dry run, in the mode %s (%j), leaves the node unverified: %s",
    async (mode, patches, expected) => {
      const sim = await smallCluster();
      for (const patch of patches) sim.stack.patch(patch, "w1");
      const { applyConfig } = FakeTalos.prototype;
      const spy = vi.spyOn(FakeTalos.prototype, "applyConfig");
      onTestFinished(() => spy.mockRestore());
      spy.mockImplementation(function (this: FakeTalos, address, config, options) {
        return options.mode === mode && !("dryRun" in options && options.dryRun)
          ? Promise.reject(new ClientError("rejected", "invalid"))
          : applyConfig.call(this, address, config, options);
      });
      expectFailed(await sim.up(), ["config-rejected"]);
      expect(isUnverified(sim.cluster.nodes.get("w1"))).toBe(expected);
    },
  );

  test("is explained with Talos's whole reason, without secrets", async () => {
    const sim = await smallCluster();
    sim.stack.patch("rejected");
    expectFailed(await sim.up(), 'the key "invalid" is not allowed near "(redacted)": remove it');
  });
});

describe("try mode", () => {
  test("a firewall edit gets a dry run, a try and a confirmation", async () => {
    const sim = await smallCluster();
    const { active } = sim.machine("w1");
    let atDryRun: unknown;
    sim.stack.patch("network", "w1");
    sim.before("dryRun w1", () => {
      atDryRun = sim.machine("w1").active;
    });
    const { changes } = await converge(sim);
    expect(atDryRun).toBe(active);
    expect(changes.slice(-2)).toEqual(["applyConfig w1 try", "applyConfig w1 no-reboot"]);
  });

  test.each([["lockOut"], ["lockOut", "needsReboot"]] as const)(
    "an edit that cuts the connection leaves the old config (%#)",
    async (...patches) => {
      const sim = await smallCluster();
      for (const patch of patches) sim.stack.patch(patch);
      const run = await sim.up();
      expectFailed(run, ["config-reverted", { nodes: ["c1"] }]);
      expect(run.changes.at(-1)).toBe("applyConfig c1 try");
      expect(sim.machine("c1").isReachable).toBe(true);
      expect(sim.isCordoned("c1")).toBe(false);
    },
  );

  test("a network interface's setting in sysfs is tried first", async () => {
    const sim = await smallCluster();
    sim.stack.patch({ machine: { sysfs: { "class.net.eth0.mtu": "68" } } }, "w1");
    expect((await sim.preview()).work.actions).toMatchObject([{ mode: "restart", tryFirst: true }]);
  });

  test("a locked-out node reverts although the run is killed", async () => {
    const sim = await smallCluster();
    const { active } = sim.machine("c1");
    sim.stack.patch("lockOut");
    sim.after("applyConfig c1 try", () => sim.kill());
    expect((await sim.up()).outcome).toBe("killed");
    sim.wait(61); // Past the timeout of try mode.
    expect(sim.machine("c1")).toMatchObject({ active, persisted: active });
  });

  test("no-reboot changes are tried and confirmed before the rest is staged", async () => {
    const sim = await smallCluster();
    let tried: string | undefined;
    sim.stack.patch("network", "w1");
    sim.stack.patch("needsReboot", "w1");
    sim.after("applyConfig w1 try", () => {
      tried = sim.machine("w1").active?.text;
    });
    const { changes } = await converge(sim);
    expect(tried).toContain("NetworkRuleConfig");
    expect(tried).not.toContain("GRPC_GO"); // The variable that `needsReboot` sets.
    expect(changes.slice(-4)).toEqual([
      "applyConfig w1 try",
      "applyConfig w1 no-reboot",
      "applyConfig w1 staged",
      "reboot w1",
    ]);
  });

  test("a try whose acknowledgement is lost is not sent again", async () => {
    const sim = await smallCluster();
    sim.stack.patch("network", "w1");
    sim.after("applyConfig w1 try", throwing(noAnswer));
    expect((await converge(sim)).changes.filter((change) => change.endsWith("try"))).toHaveLength(
      1,
    );
  });

  test.each(["kept", "reverted"])(
    "a killed run's pending try is ended when the edit is %s",
    async (edit) => {
      const sim = await smallCluster();
      sim.stack.patch("network", "w1");
      sim.after("applyConfig w1 try", () => sim.kill());
      await sim.up();
      if (edit === "reverted") sim.stack.revert("network");
      await converge(sim);
      sim.wait(120);
      expect(sim.differences()).toEqual([]);
    },
  );
});

test("a mirror and its private CA can be added in one edit, with a reboot", async () => {
  const sim = await smallCluster();
  const apiVersion = "v1alpha1";
  const endpoints = [{ url: "https://private.example" }];
  sim.stack.patch({ apiVersion, kind: "RegistryMirrorConfig", name: "*", endpoints }, "w1");
  sim.stack.patch(
    { apiVersion, kind: "TrustedRootsConfig", name: "home", certificates: "PEM" },
    "w1",
  );
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
});

test("a reboot whose acknowledgement is lost is not repeated", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "w1");
  sim.after("reboot w1", throwing(noAnswer));
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
});

describe("a rollback", () => {
  test.each([
    ["crashApiServer", "kube-apiserver failed: unknown flag: --unknown-flag"],
    ["haltBoot", "create operation not allowed outside of /var"],
    ["crashKubelet", "kubelet failed: unknown flag"],
    ["crashEtcd", "etcd failed: unknown flag"],
  ] as const)("begins at once, and quotes the component's error (%s)", async (patch, cause) => {
    const sim = await Simulation.running({ stack: { nodeTimeoutSeconds: 600 } });
    sim.stack.patch(patch);
    const run = await sim.up();
    expectFailed(run, ["rolled-back"]);
    expectFailed(run, ["rolled-back", cause]);
    expect(run.seconds).toBeLessThan(150);
    sim.stack.revert(patch);
    expect(sim.differences()).toEqual([]);
  });

  test("begins within 90 seconds if a kubelet keeps exiting with an unrecognized error", async () => {
    const sim = await smallCluster({ stack: { nodeTimeoutSeconds: 600 } });
    rewriteTalos("componentFailures", () => []);
    sim.stack.patch("crashKubelet", "w1");
    const times: number[] = [];
    sim.onEveryCall((call, mutates) => {
      if (mutates && call.startsWith("applyConfig w1")) times.push(sim.cluster.scheduler.now);
    });
    expectFailed(await sim.up(), ["rolled-back", /unknown flag.*kubelet has exited/s]);
    expect((times.at(-1) ?? 0) - (times.at(-2) ?? 0)).toSatisfy(
      (gap: number) => gap > 70 && gap < 90,
    );
  });

  test("begins at the timeout if a disk is gone after the reboot", async () => {
    const sim = await smallCluster({ stack: { nodeTimeoutSeconds: 600 } });
    sim.stack.patch("needsReboot", "w1");
    sim.after("applyConfig w1 staged", () => {
      const endFault = sim.inject("losesDiskOnReboot", "w1");
      sim.after("reboot w1", () => sim.before("reboot w1", endFault));
    });
    const { error, seconds } = await sim.up();
    expect([error, seconds < 800]).toEqual([expect.stringContaining("was rolled back"), true]);
  });

  test("does not begin early for a kubelet that is only slow to start", async () => {
    const sim = await smallCluster({ stack: { nodeTimeoutSeconds: 600 } });
    sim.stack.patch("kubelet", "w1");
    sim.after("applyConfig w1", () => sim.injectFor(400, "kubeletDown", "w1"));
    await converge(sim);
  });

  test("allows for five minutes of the kubelet's back-off", async () => {
    const sim = await smallCluster();
    const { staticPodConfig } = sim.machine("c1");
    sim.stack.patch("crashApiServer");
    sim.before(
      (call) => call.startsWith("applyConfig") && staticPodConfig.value?.breaks.apiServer === true,
      () => sim.injectFor(300, "kubeletDown", "c1"),
    );
    const run = await sim.up();
    expectFailed(run, ["rolled-back"]);
    expect(run.seconds).toBeGreaterThan(300);
  });

  test("does not reboot if etcd would lose quorum, and leaves the node cordoned", async () => {
    const sim = await Simulation.running();
    sim.stack.patch("needsReboot");
    sim.stack.patch("crashKubelet");
    sim.after("reboot c1", () => sim.inject("etcdDown", "c2"));
    const run = await sim.up();
    expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1"]);
    expectFailed(run, ["rollback-failed", /quorum without c1.*: c2/]);
    expect(sim.isCordoned("c1")).toBe(true);
    expect(sim.isCordoned("c1")).toBe(true);
  });

  test("needs no lease renewal when the config has stopped the only API server", async () => {
    const sim = await smallCluster();
    sim.stack.patch("haltBoot");
    const run = await sim.up();
    expectFailed(run, ["rolled-back"]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1", "reboot c1"]);
    expect(sim.isCordoned("c1")).toBe(false);
  });
});

describe("an old, unrelated fault", () => {
  async function withKubeletDown(): Promise<Simulation> {
    const sim = await smallCluster();
    sim.inject("kubeletDown", "w1");
    sim.wait(200);
    return sim;
  }

  test("is only a warning for a new user volume", async () => {
    const sim = await withKubeletDown();
    sim.stack.patch("volume", "w1");
    expect((await converge(sim)).log.join("\n")).toMatch(/warning: w1.*kubelet is unhealthy/);
  });

  test("in the cluster is only a warning for a label", async () => {
    const sim = await smallCluster();
    rewriteApi(/leases\/kube-scheduler/, () => ({ spec: {} }));
    sim.stack.patch("label", "c1");
    expect((await converge(sim)).log.join("\n")).toMatch(/warning: c1.*scheduler has no leader/);
  });

  test("is a warning for an edit that restarts a worker's kubelet", async () => {
    const sim = await withKubeletDown();
    sim.stack.patch("kubelet", "w1");
    expect((await converge(sim)).log.join("\n")).toContain("w1: an earlier problem");
  });

  test("does not hide a config that the kubelet rejects, nor fail the run after its revert", async () => {
    const sim = await withKubeletDown();
    sim.stack.patch("crashKubelet", "w1");
    expectFailed(await sim.up(), ["rolled-back", "unknown flag"]);
    sim.stack.revert("crashKubelet");
    await converge(sim);
  });

  test("does not hide that a rollback has yet to take effect", async () => {
    const sim = await Simulation.running();
    const old = { name: "time", reason: "not synchronized" };
    rewriteTalos("machineStatus", (status) => ({
      ...status,
      unmetConditions: [...status.unmetConditions, old],
    }));
    const { staticPodConfig } = sim.machine("c1");
    sim.stack.patch("crashApiServer", "c1");
    sim.before(
      (call) => call.startsWith("applyConfig") && staticPodConfig.value?.breaks.apiServer === true,
      () => sim.injectFor(200, "kubeletDown", "c1"),
    );
    expectFailed(await sim.up(), ["rolled-back"]);
    expect(sim.machine("c1").isHealthy).toBe(true);
  });

  test("does not prevent the rollback of an edit that breaks another component", async () => {
    const sim = await Simulation.running();
    const old = { component: "kube-scheduler", error: "out of memory" };
    rewriteTalos("componentFailures", (failures) => [...failures, old]);
    sim.stack.patch("crashApiServer", "c1");
    expectFailed(await sim.up(), ["rolled-back"]);
  });
});

test("a failed repair says why it is not rolled back", async () => {
  const sim = await Simulation.running();
  sim.drift("c1", "crashApiServer");
  sim.wait(120);
  sim.stack.patch("unknownSysctl", "c1");
  expectFailed(await sim.up(), ["not-rolled-back", { about: /^it was failing/ }]);
});

describe.each([
  ["unmatchedVolume", "no disks matched selector"],
  ["unknownModule", "module not found"],
  ["unknownSysctl", "no such file or directory"],
] as const)("a setting that Talos accepts but cannot put into effect (%s)", (patch, cause) => {
  // Without this override, the preview refuses the volume.
  const allowing = (node: string) => ({ allow: [`check/volume-disk/${node}`] });

  test("fails the edit that adds it, also after a kill", async () => {
    const sim = await smallCluster({ stack: allowing("w1") });
    sim.stack.patch(patch, "w1");
    expectFailed(await sim.up(), ["rolled-back", cause]);

    sim.after(
      () => sim.machine("w1").active?.isIneffective === true,
      () => sim.kill(),
    );
    expect((await sim.up()).outcome).toBe("killed");
    expectFailed(await sim.up(), ["verification-failed", cause]);
  });

  test("fails a first install", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [patch], stack: allowing("c1") });
    expectFailed(await sim.up(), ["verification-failed", cause]);
  });

  test("is only a warning for an unrelated edit", async () => {
    const sim = await smallCluster({ patches: [patch] });
    sim.stack.patch("sysctl", "w1");
    expect((await converge(sim)).log.join("\n")).toMatch(new RegExp(`warning: w1.*${cause}`));
  });
});

test("a worker's restricted labels and taints are set, repaired and removed", async () => {
  const sim = await smallCluster();
  const own = { "kubernetes.io/hostname": "w1" };
  const labels = { "node-role.kubernetes.io/worker": "" };
  const taints = [{ key: "dedicated", value: "db", effect: "NoSchedule" }];
  const patch = { machine: { nodeLabels: labels, nodeTaints: { dedicated: "db:NoSchedule" } } };
  const isMark = (key: string) => key.startsWith("phoebe.node-restriction.kubernetes.io/");
  const metadata = () => {
    const { metadata, spec } = sim.nodeObject("w1");
    const entries = Object.entries(metadata.labels ?? {}).filter(([key]) => !isMark(key));
    return [Object.fromEntries(entries), spec.taints];
  };
  sim.stack.patch(patch, "w1");
  await converge(sim);
  expect(metadata()).toEqual([{ ...own, ...labels }, taints]);

  sim.cluster.patchNode("w1", { spec: { taints: null } });
  await converge(sim);
  expect(metadata()).toEqual([{ ...own, ...labels }, taints]);

  sim.stack.revert(patch);
  await converge(sim);
  expect(metadata()).toEqual([own, []]);
});

test("a label from during an API outage is set by the run that repairs the API", async () => {
  const sim = await smallCluster();
  sim.drift("c1", "crashApiServer");
  sim.wait(300);
  sim.stack.node("c1").paused = true;
  sim.stack.patch("label", "w1");
  await sim.up();
  sim.stack.node("c1").paused = false;

  await converge(sim);

  expect(sim.nodeObject("w1").metadata.labels.rack).toBe("a");
});

test("a rollback restores the last config read, without a later manual change", async () => {
  const sim = await smallCluster();
  sim.stack.kubernetesVersion = "v1.35.2";
  sim.stack.patch("unknownModule", "w1");
  const isApply = (call: string, mutates: boolean) => mutates && call.startsWith("applyConfig w1");
  sim.before(isApply, () => sim.drift("w1", "label"));
  expectFailed(await sim.up(), ["rolled-back"]);
});
