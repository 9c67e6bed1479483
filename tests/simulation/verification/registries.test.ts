/** An edit of a registry's settings is tested with an image that the cluster uses. */
import { expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";

const registry = "registry.example";
const image = `${registry}/apps/agent:1`;
const login = (password: string, host = registry) => ({
  machine: { registries: { config: { [host]: { auth: { username: "ada", password } } } } },
});
const has = ({ active }: Machine, text: string) => active?.text.includes(text);

async function withApp(podSpec: object = {}) {
  const sim = await smallCluster();
  const containers = [{ name: "app", image }];
  sim.cluster.workloads.add("Deployment", "agent", { podSpec: { containers, ...podSpec } });
  return { sim, probePods: sim.cluster.probePods };
}

test("a wrong password is rolled back on the first node, and a right one passes", async () => {
  const { sim, probePods } = await withApp();
  probePods.registryError = (machine, pulled) =>
    pulled === image && has(machine, "mistyped") ? "401 Unauthorized" : undefined;
  sim.stack.patch(login("mistyped"));
  expectFailed(await sim.up(), ["rolled-back", `it cannot pull ${image}`]);
  expect(sim.cluster.machines.filter((machine) => has(machine, "mistyped"))).toEqual([]);

  sim.stack.revert(login("mistyped"));
  sim.stack.patch(login("rotated"));
  await converge(sim);
  expect(probePods.names).toEqual([]);
});

test("a new login has to work although the registry failed before, unless that is allowed", async () => {
  const { sim, probePods } = await withApp();
  probePods.registryError = (_, pulled) => (pulled === image ? "401 Unauthorized" : undefined);
  sim.stack.patch(login("mistyped"), "w1");
  const run = await sim.up();
  expectFailed(run, ["rolled-back", "401 Unauthorized"]);
  expect(run.error).toContain(`PHOEBE_ALLOW=node/w1/pull/${registry}`);
  sim.stack.allow = [`node/w1/pull/${registry}`];
  await converge(sim);
});

test.each([
  ["another registry's login", "other.example", "401 Unauthorized"],
  ["a login for a registry that has lost the image", registry, "manifest unknown"],
])("%s passes", async (_, host, error) => {
  const { sim, probePods } = await withApp();
  probePods.registryError = (_, pulled) => (pulled === image ? error : undefined);
  sim.stack.patch(login("rotated", host));
  await converge(sim);
});

test("the test pod uses the app's pull secrets", async () => {
  const { sim, probePods } = await withApp({ imagePullSecrets: [{ name: "login" }] });
  probePods.registryError = (_, pulled, { imagePullSecrets }) =>
    pulled === image && imagePullSecrets?.[0].name !== "login" ? "401 Unauthorized" : undefined;
  const mirrors = { [registry]: { endpoints: ["https://cache.example"] } };
  sim.stack.patch({ machine: { registries: { mirrors } } });
  await converge(sim);
});

const nameServer = { machine: { network: { nameservers: ["198.51.100.53"] } } };

test.each([
  ["a name server", nameServer],
  [
    "a proxy",
    { machine: { env: { https_proxy: "http://198.51.100.53", no_proxy: "192.0.2.0/24" } } },
  ],
])("%s that does not know an app's registry is rolled back", async (_, patch) => {
  const { sim, probePods } = await withApp();
  probePods.registryError = (machine, pulled) =>
    pulled === image && has(machine, "198.51.100.53") ? "no such host" : undefined;
  sim.stack.patch(patch);
  expectFailed(await sim.up(), ["rolled-back", `it cannot pull ${image}`]);
});

test("a new name server need not revive a registry that has a login", async () => {
  const { sim, probePods } = await withApp();
  sim.stack.patch(login("rotated"));
  await converge(sim);
  probePods.registryError = (_, pulled) => (pulled === image ? "connection refused" : undefined);
  sim.stack.patch(nameServer);
  await converge(sim);
});
