/**
 * A change is verified against one health snapshot of its node, which excuses no more than it has
 * to.
 */

import { expect, test } from "vitest";
import { noAnswer } from "../model/process.ts";
import { timestamp } from "../model/storage.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed, rewriteTalos, smallCluster } from "../support/helpers.ts";

test("an extension that has just restarted is not excused from an edit of its config", async () => {
  const sim = await smallCluster();
  const restartedAt = timestamp(sim.cluster.scheduler.now - 300);
  const hasTypo = (address: string) =>
    sim.cluster.machineAt(address)?.active?.text.includes("typo") === true;
  rewriteTalos("serviceStarts", (starts) => ({ ...starts, "ext-vpn": restartedAt }));
  rewriteTalos("services", (services, address) => [
    ...services,
    { name: "ext-vpn", state: hasTypo(address) ? "Waiting" : "Running", healthy: false },
  ]);
  const kind = "ExtensionServiceConfig";
  sim.stack.patch({ apiVersion: "v1alpha1", kind, name: "vpn", environment: ["typo"] });
  expectFailed(await sim.up(), ["rolled-back", { nodes: ["c1"], fact: "ext-vpn" }]);
});

test("a health check that fails just before a change does not prevent its rollback", async () => {
  const sim = await Simulation.running();
  sim.stack.patch("auditTypo", "c1");
  let until = 0;
  sim.after("POST /api/v1/namespaces/kube-system/configmaps", () => {
    until = sim.cluster.scheduler.now + 8;
  });
  rewriteTalos("services", (services, address) => {
    const flaps = address === sim.machine("c1").address && sim.cluster.scheduler.now < until;
    return services.map((each) =>
      flaps && each.name === "kubelet" ? { ...each, healthy: false } : each,
    );
  });
  expectFailed(await sim.up(), ["rolled-back"]);
});

test("a volume that fails with its old and its new config fails the edit, but not its revert", async () => {
  const sim = await smallCluster({ patches: ["unmatchedVolume"] });
  const provisioning = { diskSelector: { match: "disk.size < 1u" } };
  const edit = {
    apiVersion: "v1alpha1",
    kind: "UserVolumeConfig",
    name: "unmatched",
    provisioning,
  };
  sim.stack.patch(edit, "w1");
  sim.stack.allow = ["check/volume-disk/w1"];
  expectFailed(await sim.up(), ["not-rolled-back", "no disks matched"]);
  sim.stack.revert(edit);
  await converge(sim);
});

test("a sysctl without effect is named, although its controller fails too", async () => {
  const sim = await smallCluster();
  rewriteTalos("controllerFailures", (failures, address) => {
    if (!sim.cluster.machineAt(address)?.active?.isIneffective) return failures;
    const failedAt = sim.cluster.scheduler.now;
    return [
      {
        controller: "runtime.KernelParamSpecController",
        error: "",
        count: 3,
        runSeconds: 0,
        failedAt,
      },
    ];
  });
  sim.stack.patch("unknownSysctl", "w1");
  expectFailed(await sim.up(), ["rolled-back", /^sysctl vm.unknown has no effect/]);
});

test("a new node is verified like a changed one", async () => {
  const sim = new Simulation({ controlPlane: 1, workers: 1 });
  sim.after("serviceStarts w1", () => sim.later(5, () => sim.inject("kubeletDown", "w1")));
  expectFailed(await sim.up(), ["verification-failed", "kubelet"]);
});

test("a regression between a worker's upgrade and its next reboot stops that reboot", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.cluster.storage.rebuildSeconds = 1800;
  const csi = sim.cluster.workloads.add("DaemonSet", "csi");
  sim.stack.node("w1").talosVersion = "v1.14.2";
  sim.stack.patch("needsReboot", "w1");
  sim.after("upgrade w1", () =>
    sim.later(300, () => {
      csi.failsOn = ({ hostname }) => hostname === "c1";
    }),
  );
  const run = await sim.up();
  expectFailed(run, ["halted", "apps/csi"]);
  expect(run.changes).not.toContain("reboot w1");
});

test("gates that never pass together end the run, instead of holding the lease", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.patch("needsReboot", "w1");
  // w2 stops answering for a while whenever the peers are checked after a comparison.
  let hasCompared = false;
  rewriteTalos("controllerFailures", (failures, address) => {
    hasCompared ||= address === sim.machine("w2").address;
    return failures;
  });
  rewriteTalos("bootId", (bootId) => {
    if (hasCompared) sim.injectFor(15, "unreachable", "w2");
    hasCompared = false;
    return bootId;
  });
  expectFailed(await sim.up(), ["never-calm", "10 times"]);
});

test.each(["verified", "unverified"])(
  "lost requests to its API server get no %s node past a peer that is down",
  async (state) => {
    const sim = await Simulation.running({ workers: 1 });
    sim.stack.patch("needsReboot", "c1");
    if (state === "unverified") {
      sim.after("drain c1", () => sim.kill());
      await sim.up();
    }
    sim.after("drain c1", () => sim.inject("powerOff", "w1"));
    // Each search for an API server asks all three, and so still succeeds.
    let requests = 0;
    sim.onEveryCall((call) => {
      if (call === "GET /readyz" && !sim.machine("w1").isReachable && ++requests % 3 !== 0)
        throw noAnswer;
    });
    const run = await sim.up();
    expectFailed(run, ["peer-down", /w1 .* is unreachable/]);
    expect(run.changes).not.toContain("reboot c1");
  },
);
