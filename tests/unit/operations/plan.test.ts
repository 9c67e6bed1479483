/** What a preview says in words, for random changes of a stack. */
import fc from "fast-check";
import { expect, test } from "vitest";
import type { DeclaredNode, OpenedStack } from "../../../config/load.ts";
import {
  reconfigureInput,
  upgradeKubernetesInput,
  upgradeTalosInput,
  waitForNodesInput,
} from "../../../operations/inputs.ts";
import { type PlannedScript, planOf, refusalsOf } from "../../../operations/plan.ts";

interface NodeState {
  hostname: string;
  generation: number;
  schematic: string;
  sysctl: number;
  file: number;
}

interface StackState {
  talos: number;
  kubernetes: number;
  nodes: NodeState[];
}

const hostnames = ["c1", "c2", "c3", "w1", "w2"];
const isControlPlane = (hostname: string) => hostname.startsWith("c");

function stackOf({ talos, kubernetes, nodes }: StackState): OpenedStack {
  const [talosVersion, kubernetesVersion] = [`v1.14.${talos}`, `v1.37.${kubernetes}`];
  const config = ({ hostname, schematic, sysctl, file }: NodeState) =>
    JSON.stringify({
      machine: {
        install: { image: `factory/${schematic}:${talosVersion}` },
        kubelet: { image: `kubelet:${kubernetesVersion}` },
        sysctls: { a: `${sysctl}` },
        files: [{ content: `${file}`, path: "/var/a" }],
      },
      cluster: isControlPlane(hostname)
        ? { apiServer: { image: `kube-apiserver:${kubernetesVersion}` } }
        : {},
    });
  const declared = nodes.map(({ hostname, generation, schematic }) => ({
    ...{
      hostname,
      generation,
      role: isControlPlane(hostname) ? "controlplane" : "worker",
      address: "10.0.0.1",
    },
    ...{ schematic: { id: schematic }, installerImage: `factory/${schematic}:${talosVersion}` },
  }));
  return {
    ...{
      clusterName: "home",
      nodeTimeout: 600,
      drainTimeout: 300,
      allowQuorumLoss: false,
      backupDir: "backups",
    },
    ...{
      talosVersion,
      kubernetesVersion,
      nodes: declared,
      releases: [],
      manifests: [],
      secretConfigs: new Map(nodes.map((node) => [node.hostname, config(node)])),
    },
  } as unknown as OpenedStack;
}

/** The scripts of a stack, in the graph's order, by their resources' names. */
function scriptsOf(stack: OpenedStack): Map<string, Omit<PlannedScript, "before">> {
  const of = (role: string) => stack.nodes.filter((node) => node.role === role);
  const upgrade = (node: DeclaredNode) =>
    [
      `talos-${node.hostname}`,
      { verb: "upgrade-talos", after: upgradeTalosInput(stack, node) },
    ] as const;
  const configure = (node: DeclaredNode) =>
    [
      `config-${node.hostname}`,
      { verb: "reconfigure", after: reconfigureInput(stack, node) },
    ] as const;
  return new Map<string, Omit<PlannedScript, "before">>([
    ...of("controlplane").map(upgrade),
    ["kubernetes", { verb: "upgrade-kubernetes", after: upgradeKubernetesInput(stack) }],
    ...of("controlplane").map(configure),
    ...of("worker").map(configure),
    ["nodes-ready", { verb: "wait-for-nodes", after: waitForNodesInput(stack) }],
  ]);
}

function planned(before: StackState, after: StackState, missingStorage?: string): string[] {
  const old = scriptsOf(stackOf(before));
  const changed = [...scriptsOf(stackOf(after))].flatMap(([name, script]): PlannedScript[] => {
    const last = old.get(name)?.after;
    return JSON.stringify(last) === JSON.stringify(script.after)
      ? []
      : [{ ...script, before: last }];
  });
  return planOf(changed, waitForNodesInput(stackOf(after)), {
    missingStorage,
    configs: stackOf(after).secretConfigs,
  });
}

const node = (hostname: string) =>
  fc.record({
    hostname: fc.constant(hostname),
    generation: fc.integer({ min: 1, max: 2 }),
    schematic: fc.constantFrom("plain", "with-gpu"),
    sysctl: fc.integer({ min: 0, max: 1 }),
    file: fc.integer({ min: 0, max: 1 }),
  });
const stack = fc
  .record({
    talos: fc.integer({ min: 0, max: 1 }),
    kubernetes: fc.integer({ min: 0, max: 1 }),
    nodes: fc.tuple(...hostnames.map(node)),
    missing: fc.subarray(["c3", "w1", "w2"]),
  })
  .map(({ missing, nodes, ...versions }) => ({
    ...versions,
    nodes: nodes.filter(({ hostname }) => !missing.includes(hostname)),
  }));

test("says for each node whether it reboots, changes live, or stays as it is", () => {
  fc.assert(
    fc.property(stack, stack, (before, after) => {
      const lines = planned(before, after).map((line) => line.split(/ {2,}/));
      // "then the same" stands for the line above.
      const told = lines.map(([subject, does], index) => {
        const named = lines.slice(0, index + 1).findLast(([, other]) => other !== "then the same");
        return { subject, does: (does === "then the same" ? named?.[1] : does) ?? "" };
      });
      const upgrades = before.talos !== after.talos;
      for (const now of after.nodes) {
        const was = before.nodes.find(({ hostname }) => hostname === now.hostname);
        const own = told.filter(({ subject }) => subject === now.hostname).map(({ does }) => does);
        const words = own.join("; ");
        if (!was) {
          expect(own).toEqual(["new: installs Talos, unless it runs already"]);
          continue;
        }
        const reinstalls = upgrades || was.schematic !== now.schematic;
        const configured = was.generation === now.generation;
        expect(/(Talos|schematic).*: reboots/.test(words), words).toBe(reinstalls);
        expect(/files.*: reboots/.test(words), words).toBe(configured && was.file !== now.file);
        const live =
          configured &&
          was.file === now.file &&
          (was.sysctl !== now.sysctl || before.kubernetes !== after.kubernetes);
        expect(words.includes("applied live"), words).toBe(live);
        expect(words.includes("set up again"), words).toBe(!configured);
      }
      const gone = before.nodes.filter(
        (was) => !after.nodes.some(({ hostname }) => hostname === was.hostname),
      );
      expect(
        told
          .filter(({ does }) => does.startsWith("no longer managed"))
          .map(({ subject }) => subject),
      ).toEqual(gone.map(({ hostname }) => hostname));
      expect(told.some(({ subject }) => subject?.startsWith("Kubernetes "))).toBe(
        before.kubernetes !== after.kubernetes,
      );
      const schematics = after.nodes.some((now) =>
        before.nodes.some(
          (was) => was.hostname === now.hostname && was.schematic !== now.schematic,
        ),
      );
      expect(told[0]?.subject === "etcd snapshot").toBe(
        upgrades || before.kubernetes !== after.kubernetes || schematics,
      );
    }),
    { numRuns: 500 },
  );
});

test("is short, and in the order of the rollout", () => {
  const nodes = hostnames.map((hostname) => ({
    hostname,
    generation: 1,
    schematic: "plain",
    sysctl: 0,
    file: 0,
  }));
  const before = {
    talos: 0,
    kubernetes: 0,
    nodes: [...nodes, { ...(nodes[4] as NodeState), hostname: "w3" }],
  };
  const after = {
    talos: 1,
    kubernetes: 1,
    nodes: nodes.map((one) => ({ ...one, sysctl: one.hostname === "w2" ? 1 : 0 })),
  };
  expect(planned(before, after).join("\n")).toMatchInlineSnapshot(`
    "etcd snapshot
    c1   Talos 1.14.0 → 1.14.1: reboots   etcd keeps 2 of 3
    c2   then the same
    c3   then the same
    Kubernetes 1.37.0 → 1.37.1: API servers one by one
    The upgrade re-applies manifests over others' changes: kube-proxy, CoreDNS
    c1   the kubelet's version: applied live
    c2   then the same
    c3   then the same
    w1   Talos 1.14.0 → 1.14.1: reboots
    w1   the kubelet's version: applied live
    w2   Talos 1.14.0 → 1.14.1: reboots
    w2   the kubelet's version, machine.sysctls.a: applied live
    w3   no longer managed; it keeps running"
  `);
  expect(planned(before, before)).toEqual([]);
  const one = {
    ...before,
    nodes: before.nodes.map((each) => ({ ...each, sysctl: each.hostname === "w1" ? 1 : 0 })),
  };
  expect(planned(before, one)).toEqual(["w1   machine.sysctls.a = 1: applied live"]);
});

test("tells no value beside the name of another setting", () => {
  const stack = stackOf({
    talos: 0,
    kubernetes: 0,
    nodes: [{ hostname: "c1", generation: 1, schematic: "plain", sysctl: 0, file: 0 }],
  });
  const script = scriptsOf(stack).get("config-c1") as PlannedScript;
  const config = (value: number) =>
    `machine: {type: controlplane}\n---\nkind: EtcdConfig\na: {b: {c: ${value}}}\n`;
  const input = (value: number) => ({ ...script.after, machineConfig: config(value) });
  const plan = planOf(
    [{ ...script, before: input(1), after: input(2) }],
    waitForNodesInput(stack),
    {
      configs: new Map([["c1", config(2)]]),
    },
  );
  expect(plan).toEqual(["c1   EtcdConfig.a.b: applied live"]);
});

test("says what the storage lacks where nodes have to wait for it", () => {
  const nodes = hostnames.map((hostname) => ({
    hostname,
    generation: 1,
    schematic: "plain",
    sysctl: 0,
    file: 0,
  }));
  const before = { talos: 0, kubernetes: 0, nodes };
  const line =
    "A node reboots only when the storage is whole. Now Longhorn: 2 volumes lack a copy, 41 GiB left";
  const missing = "Longhorn: 2 volumes lack a copy, 41 GiB left";
  expect(planned(before, { ...before, talos: 1 }, missing).at(-1)).toBe(line);
  expect(planned(before, { ...before, kubernetes: 1 }, missing)).not.toContain(line);
  const alone = { ...before, nodes: nodes.slice(0, 1) };
  expect(planned(alone, { ...alone, talos: 1 }, missing)).not.toContain(line);
});

test("what a running cluster cannot change is named once, with the nodes that it is about", async () => {
  const all = waitForNodesInput(stackOf({ talos: 0, kubernetes: 0, nodes: [] }));
  const input = (hostname: string, podSubnets: string) => ({
    ...{
      clusterName: "home",
      nodeTimeout: 600,
      generation: 1,
      node: { hostname, address: "10.0.0.1", role: "worker" },
    },
    machineConfig: `cluster: { network: { podSubnets: [${podSubnets}] } }`,
  });
  const scripts = ["w1", "w2"].map((name) => ({
    verb: "reconfigure",
    before: input(name, "10.1.0.0/16"),
    after: input(name, "10.2.0.0/16"),
  }));
  expect(await refusalsOf(scripts, all, false, () => "subnets.yaml")).toEqual([
    expect.stringMatching(/^w1, w2: pods keep their subnet.*subnets\.yaml$/),
  ]);
  const renamed = {
    ...all,
    nodes: [{ hostname: "new", address: "10.0.0.1", role: "worker" as const, generation: 1 }],
  };
  const before = {
    ...all,
    nodes: [{ hostname: "old", address: "10.0.0.1", role: "worker" as const, generation: 1 }],
  };
  const script = { verb: "wait-for-nodes", before, after: renamed };
  expect(await refusalsOf([script], renamed, false, () => undefined)).toEqual([
    "new: the machine at 10.0.0.1 is the node old, and a node keeps its name",
  ]);
  const moved = [
    ...renamed.nodes,
    { hostname: "old", address: "10.0.0.2", role: "worker" as const, generation: 1 },
  ];
  expect(
    await refusalsOf([script], { ...all, nodes: moved }, false, () => undefined),
    "the machine has another address",
  ).toEqual([]);
});
