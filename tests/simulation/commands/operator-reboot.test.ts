/** `phoebe reboot` with os:operator, for which the declared configs stand in for the nodes' own. */
import { expect, test } from "vitest";
import type { RequestOptions } from "../../../lib/clients/kubernetes/client.ts";
import { assumeConfigs } from "../../../lib/operations/operator-reboot.ts";
import { rebootNodes, selectNodes } from "../../../lib/operations/reboot.ts";
import type { Simulation } from "../simulation.ts";
import { smallCluster } from "../support/helpers.ts";

/** Replaces some methods of an object that has private fields. */
const overriding = <T extends object>(object: T, methods: Partial<T>): T =>
  new Proxy(object, {
    get(target, name) {
      const value = Reflect.get(methods, name) ?? Reflect.get(target, name);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });

const rebootAsOperator = (sim: Simulation, hostname: string, allowed = true) =>
  sim.command(async (context) => {
    const kubernetes = (address: string) => {
      const api = context.kubernetes(address);
      const request = async (path: string, options?: RequestOptions) =>
        path.endsWith("accessreviews") ? { status: { allowed } } : api.request(path, options);
      return overriding(api, { request: request as typeof api.request });
    };
    const nodes = await assumeConfigs({ ...context, kubernetes }, sim.stack.declare().nodes);
    const configs = async (address: string) => {
      await context.talos.machineStatus(address);
      const config = nodes.find((node) => node.address === address)?.machineConfig ?? "";
      return { active: config, persisted: config };
    };
    const talos = overriding(context.talos, {
      configs,
      systemState: async (address) => ({
        ...(await context.talos.systemState(address)),
        ...(await configs(address)),
      }),
    });
    await rebootNodes({ ...context, talos }, nodes, selectNodes(nodes, [hostname]));
  });

const bootIdOf = (sim: Simulation, hostname: string) =>
  sim.nodeObject(hostname).status.nodeInfo.bootID;

test.each(["c2", "w1"])("%s reboots although the checkout has newer versions", async (hostname) => {
  const sim = await smallCluster({ controlPlane: 3 });
  const before = bootIdOf(sim, hostname);
  const { talosVersion, kubernetesVersion } = sim.stack;
  Object.assign(sim.stack, { talosVersion: "v1.14.2", kubernetesVersion: "v1.37.9" });
  expect((await rebootAsOperator(sim, hostname)).error).toBeFalsy();
  expect(bootIdOf(sim, hostname)).not.toBe(before);
  Object.assign(sim.stack, { talosVersion, kubernetesVersion });
  expect((await sim.up()).error).toBeFalsy();
});

test("an operator finishes a reboot that was killed", async () => {
  const sim = await smallCluster();
  sim.after("reboot w1", () => sim.kill());
  await rebootAsOperator(sim, "w1");
  sim.wait(600);
  expect((await rebootAsOperator(sim, "w1")).error).toBeFalsy();
});

test("an unfinished upgrade needs the cluster's secrets", async () => {
  const sim = await smallCluster();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("upgrade w1", () => sim.kill());
  await sim.up();
  sim.wait(600);
  expect((await rebootAsOperator(sim, "w1")).error).toContain("change of w1 is unfinished");
});

test("a kubeconfig that may not drain is refused at once", async () => {
  const { error } = await rebootAsOperator(await smallCluster(), "w1", false);
  expect(error).toContain("may not evict pods");
});

test("a label that only the checkout has is not set", async () => {
  const sim = await smallCluster();
  sim.stack.patch({ machine: { nodeLabels: { "node-role.kubernetes.io/db": "" } } }, "w1");
  expect((await rebootAsOperator(sim, "w1")).error).toBeFalsy();
  expect(Object.keys(sim.nodeObject("w1").metadata.labels ?? {}).join()).not.toContain("db");
});
