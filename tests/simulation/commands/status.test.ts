/**
 * Tests `phoebe status`. Its verdict is "as declared" if the cluster is healthy and matches the
 * stack, or else "different" or "unknown". `smallCluster` has the nodes c1 and w1, in that order.
 */
import { expect, onTestFinished, test } from "vitest";
import { type ClusterStatus, readStatus } from "../../../lib/operations/status.ts";
import { recordInvocation } from "../../../lib/util/command-line.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import { referencedSecret, secretMarker } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { timestamp } from "../model/storage.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  rewriteApi,
  rewriteNode,
  rewriteTalos,
  smallCluster,
  statusText,
  throwing,
} from "../support/helpers.ts";
import { planRun } from "../support/plan-run.ts";

async function statusOf(sim: Simulation): Promise<ClusterStatus> {
  const declared = sim.stack.declare();
  let status: ClusterStatus | undefined;
  const { error, changes } = await sim.command(async (context) => {
    status = await readStatus(context, declared, await planRun(context, declared, "preview"));
  });
  expect(changes).toEqual([]);
  expect(JSON.stringify(status)).not.toContain(secretMarker);
  return status ?? expect.unreachable(error);
}

test("a paused node that is powered off does not affect the verdict", async () => {
  const sim = await smallCluster();
  sim.inject("powerOff", "w1");
  sim.stack.node("w1").paused = true;
  expect(await statusOf(sim)).toMatchObject({
    verdict: "as declared",
    nodes: [{ config: "same", etcd: "healthy", kubernetes: "Ready" }, { state: "unreachable" }],
  });
});

test("status reports the same plan as the preview", async () => {
  const sim = await smallCluster();
  sim.drift("w1", "undeclaredSecret");
  sim.wait(60);
  const { verdict, nodes, plan } = await statusOf(sim);
  expect([verdict, nodes[1]?.config]).toEqual(["different", "differs"]);
  expect(plan).toEqual(await sim.preview());
});

test.each([
  [15, 5, "different"],
  [15, 120, "as declared"],
  [3600, 5, "as declared"],
])(
  "an API server that crashed after %i s, and is Ready for %i s, gives the verdict %s",
  async (ran, age, verdict) => {
    const sim = await smallCluster();
    // This computer's clock must not count as uptime.
    sim.cluster.clockErrors.ada = 600;
    const name = "kube-apiserver";
    const [startedAt, finishedAt] = [ran + age, age].map((ago) =>
      timestamp(sim.cluster.scheduler.now - ago),
    );
    const state = { running: { startedAt: finishedAt } };
    const crashes = {
      restartCount: 4,
      state,
      lastState: { terminated: { startedAt, finishedAt } },
    };
    rewriteTalos("controlPlaneContainers", (containers) =>
      containers.map((each) => (each.name === name ? { ...each, ...crashes } : each)),
    );
    expect((await statusOf(sim)).verdict).toBe(verdict);
  },
);

test.each(["nodeLabels", "sysctls", "sysfs"])(
  "a secret that was removed from %s stays redacted after Pulumi's state is lost",
  async (setting) => {
    const patch = { machine: { [setting]: { a: referencedSecret } } };
    const sim = await smallCluster({ workers: 2, patches: [patch] });
    sim.stack.revert(patch);
    sim.stack.patch({ machine: { [setting]: { a: "plain" } } }, "w1");
    sim.stack.node("w2").paused = true;
    sim.losePulumiState();

    for (const plan of [(await statusOf(sim)).plan, await sim.preview()]) {
      expect(plan.work.actions).toHaveLength(2);
      expect(JSON.stringify(plan)).not.toContain(referencedSecret);
    }
  },
);

test("status says why a worker cannot install Talos", async () => {
  const sim = new Simulation({ controlPlane: 1, workers: 1 });
  sim.inject("installFails", "w1");
  await sim.up();
  expect(await statusOf(sim)).toMatchObject({
    verdict: "different",
    nodes: [{}, { state: "installing", problems: ["it cannot install Talos: no disk matched"] }],
  });
});

const etcdReports = (fields: object) => () =>
  rewriteTalos("etcdStatus", (status) => ({ ...status, ...fields }));
const membersAre = (fields: object) => () =>
  rewriteTalos("etcdMembers", (members) => members.map((member) => ({ ...member, ...fields })));

test.each<[string, (sim: Simulation) => unknown]>([
  ["kubectl uncordon w1", (sim) => sim.cordonByHand("w1")],
  ["its Node is NotReady", (sim) => sim.inject("kubeletDown", "w1")],
  ["no Kubernetes Node", (sim) => sim.cluster.nodes.delete("w1")],
  ["w1 is in the cluster and not declared", (sim) => sim.stack.remove("w1")],
  ["alarm NOSPACE", etcdReports({ errors: "NOSPACE" })],
  ["has no leader", etcdReports({ leaderId: undefined })],
  ["is not the member", etcdReports({ memberId: "other" })],
  ["is still a learner", membersAre({ hostname: "", learner: true })],
  ["not a member of etcd", membersAre({ hostname: "predecessor-at-the-same-address" })],
  [
    "kube-scheduler has no leader",
    () => rewriteApi(/leases\/kube-scheduler/, () => ({ spec: {} })),
  ],
  ["refuses the tokens of pods", () => rewriteApi(/tokenreviews/, () => ({ status: {} }))],
  [
    "certificate does not include 172.18.0.1",
    () => rewriteApi(/services\/kubernetes/, () => ({ spec: { clusterIP: "172.18.0.1" } })),
  ],
])("status reports: %s", async (problem, injectFault) => {
  const sim = await smallCluster();
  injectFault(sim);
  sim.wait(60);
  const { verdict, nodes, problems, diagnosis } = await statusOf(sim);
  const diagnosed = diagnosis.map(({ message }) => message);
  expect([...diagnosed, ...problems, ...nodes.flatMap((node) => node.problems)].join()).toContain(
    problem,
  );
  expect(verdict).toBe("different");
});

test.each<Parameters<Simulation["inject"]>>([["apiUnreachable"], ["unreachable", "w1"]])(
  "a failed request makes the verdict unknown (%s)",
  async (...fault) => {
    const sim = await smallCluster();
    sim.inject(...fault);
    expect((await statusOf(sim)).verdict).toBe("unknown");
  },
);

test("a controller that keeps failing on a Ready, unchanged node is quoted", async () => {
  const sim = await smallCluster();
  sim.stack.patch("auditTypo");
  sim.drift("c1", "auditTypo");
  sim.wait(600);
  const { verdict, nodes } = await statusOf(sim);
  expect(verdict).toBe("different");
  expect(nodes[0]).toMatchObject({ config: "same", kubernetes: "Ready" });
  expect(nodes[0]?.problems).toEqual([
    expect.stringMatching(/RenderConfigsStaticPodController keeps failing: .* field "omitStage"$/),
  ]);
});

test("a controller that has recovered is no problem", async () => {
  const sim = await smallCluster();
  sim.inject("controllerHiccup", "w1");
  sim.wait(60);
  expect(sim.machine("w1").controllers.failures).not.toEqual([]);
  expect((await statusOf(sim)).verdict).toBe("as declared");
});

test("any service that is down is a problem, and its error is quoted without secrets", async () => {
  const sim = await smallCluster();
  const { token } = sim.machine("w1").active?.machine ?? {};
  rewriteTalos("services", (all) => [
    ...all,
    { name: "ext-ups", state: "Waiting", healthy: false },
  ]);
  rewriteTalos("componentErrors", () => [{ component: "ext-ups", error: `bad login ${token}` }]);
  expect((await statusOf(sim)).nodes[1]?.problems).toEqual([
    "its ext-ups is unhealthy (Waiting)",
    expect.stringMatching(/^ext-ups: bad login /),
  ]);
});

test.each(["etcdDown", "powerOff"] as const)("lost quorum is named (%s)", async (fault) => {
  const sim = await Simulation.running();
  for (const hostname of ["c2", "c3"]) sim.inject(fault, hostname);
  sim.wait(60);
  const { verdict, nodes } = await statusOf(sim);
  expect(verdict).toBe("different");
  expect(nodes[0]).toMatchObject({ etcd: "no quorum", kubernetes: "no API" });
});

test("the only etcd member's own error is quoted", async () => {
  const sim = await smallCluster();
  sim.inject("etcdDown", "c1");
  const { verdict, nodes } = await statusOf(sim);
  expect([verdict, nodes[0]?.etcd]).toEqual(["different", "unhealthy"]);
  expect(nodes[0]?.problems).toContain("etcd: wal: crc mismatch");
});

test("a system disk that is not the declared one is named, without affecting the verdict", async () => {
  const sim = await smallCluster();
  sim.machine("w1").disks.rename("sda", "mmcblk0");
  expect(await statusOf(sim)).toMatchObject({
    verdict: "as declared",
    nodes: [
      { problems: [] },
      { problems: ["Talos is on /dev/mmcblk0, but installDisk is /dev/sda"] },
    ],
  });
});

test("a virtual IP that is down is a difference", async () => {
  const sim = await smallCluster();
  sim.stack.patch("virtualIpOnMissingLink", "c1");
  sim.drift("c1", "virtualIpOnMissingLink");
  sim.wait(10);
  expect(await statusOf(sim)).toMatchObject({
    verdict: "different",
    plan: { work: { actions: [] }, prevented: { refusals: [], blocked: [] } },
    problems: [expect.stringMatching(/endpoint https:\/\/192.0.2.100:6443 does not answer/)],
  });
});

test("another endpoint that is down is reported, and does not affect the verdict", async () => {
  const endpoint = "https://api.example:6443";
  const sim = await smallCluster({ patches: [{ cluster: { controlPlane: { endpoint } } }] });
  expect(await statusOf(sim)).toMatchObject({
    verdict: "as declared",
    problems: [`the cluster's endpoint ${endpoint} does not answer`],
  });
});

test("a diagnostic of Talos is a difference, although the node is Ready", async () => {
  const sim = await smallCluster();
  sim.stack.patch("servingCertificates", "w1");
  await sim.up({ allow: ["node/w1/kubelet-api"] });
  sim.wait(120);
  const problems = [expect.stringMatching(/^diagnostic kubelet-csr: .* not approved$/)];
  expect(await statusOf(sim)).toMatchObject({
    verdict: "different",
    nodes: [{ problems: [] }, { config: "same", kubernetes: "Ready", problems }],
  });
});

test("a node's diagnostics are quoted on short lines, without secrets", async () => {
  const sim = await smallCluster();
  const error = `"${secretMarker}-token"\nRun this: ${"x".repeat(9000)}`;
  const diagnostics = Array.from({ length: 99 }, (_, id) => ({ component: `a\n${id}`, error }));
  rewriteTalos("diagnostics", () => diagnostics);
  const problems = (await statusOf(sim)).nodes[1]?.problems ?? [];
  expect(problems).toHaveLength(20);
  for (const problem of problems) expect(problem).toMatch(/^.{1,510}$/);
});

test("the verdict is unknown if the diagnostics cannot be read", async () => {
  const sim = await smallCluster();
  rewriteTalos("diagnostics", throwing(new ClientError("unavailable", "connection reset")));
  expect((await statusOf(sim)).verdict).toBe("unknown");
});

test.each([
  ["scheduler", "false", "kube-scheduler", "as declared"],
  ["controllerManager", "False", "kube-controller-manager", "as declared"],
  ["scheduler", "true", "kube-scheduler", "different"],
  ["scheduler", "false", "kube-controller-manager", "different"],
])("%s with leader-elect=%s, and no Lease of %s, is %s", async (key, flag, lease, verdict) => {
  const sim = await smallCluster();
  sim.stack.patch({ cluster: { [key]: { extraArgs: { "leader-elect": flag } } } }, "c1");
  await converge(sim);
  rewriteApi(new RegExp(`leases/${lease}`), () => ({ spec: {} }));
  expect((await statusOf(sim)).verdict).toBe(verdict);
});

test.each(["MemoryPressure", "PIDPressure", "NetworkUnavailable"])(
  "a Ready node with %s is not healthy",
  async (type) => {
    const sim = await smallCluster();
    rewriteNode("w1", (node) => {
      const conditions = [...node.status.conditions, { type, status: "True" }];
      return { ...node, status: { ...node.status, conditions } };
    });
    expect(await statusText(sim)).toMatch(new RegExp(`needs attention.*w1: .*${type}`, "s"));
  },
);

test.each(["ceph", "longhorn"] as const)("broken %s is not healthy", async (storage) => {
  const sim = await Simulation.running({ storage });
  sim.inject("storageError");
  sim.wait(300);
  const { verdict, problems } = await sim.status();
  expect([verdict, problems.join().toLowerCase()]).toEqual([
    "different",
    expect.stringContaining(storage),
  ]);
});

test("a broken app is a line, and does not fail the status", async () => {
  const sim = await smallCluster();
  sim.cluster.workloads.add("Deployment", "shop", { failsOn: () => true });
  sim.wait(300);
  expect((await sim.status()).verdict).toBe("as declared");
  expect(await statusText(sim)).toMatch(/is not healthy.*Deployment apps\/shop/s);
});

test.each(["GET /apis/apps/v1/deployments", "GET /apis/ceph", "osSettings"])(
  "the verdict is unknown if %s gets no answer",
  async (request) => {
    const sim = await Simulation.running({ storage: "ceph", patches: ["volume"] });
    sim.onEveryCall((call) => call.startsWith(request) && throwing(noAnswer)());
    expect((await sim.status()).verdict).toBe("unknown");
  },
);

test("the way back from a halt has its override and the user's stack", async () => {
  recordInvocation({ subcommand: "status", stack: "staging" });
  onTestFinished(() => recordInvocation({}));
  const sim = await smallCluster();
  sim.cluster.workloads.add("DaemonSet", "driver").failsOn = ({ image }) =>
    image.talosVersion === "v1.14.2";
  sim.wait(600);
  sim.stack.talosVersion = "v1.14.2";
  const screens = [(await sim.up()).error, await statusText(sim)];
  for (const screen of screens) {
    expect(screen).toMatch(/^ +PHOEBE_ALLOW=downgrade\/v1.14.2 pulumi up --stack staging$/m);
    expect(screen).not.toMatch(/(pulumi up|phoebe backup)(?! --stack staging)/);
  }
});
