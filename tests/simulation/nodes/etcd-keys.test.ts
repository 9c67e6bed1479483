/** A key of etcd's encryption goes only when no stored object needs it. */
import { expect, test } from "vitest";
import type { Setup } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  killUpAfter,
  recordCalls,
  smallCluster,
} from "../support/helpers.ts";

/** `identity` stands for no encryption. The first key encrypts. */
function withKeys(...names: string[]) {
  const providers = names.map((name) =>
    name === "identity"
      ? { identity: {} }
      : { secretbox: { keys: [{ name, secret: btoa(name.repeat(8)) }] } },
  );
  const config = { resources: [{ resources: ["secrets"], providers }] };
  return { apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config };
}

/** Returns a cluster that writes with the key `new1`, and has three Secrets with the key `old`. */
async function halfRotated(setup?: Setup, old = "old1") {
  const sim = await smallCluster({ workers: 0, patches: [withKeys(old, "new1")], ...setup });
  for (const name of ["a", "b", "c"]) sim.cluster.secrets.write(name, sim.machine("c1"));
  sim.stack.patch(withKeys("new1", old));
  await converge(sim);
  sim.stack.patch(withKeys("new1"));
  return sim;
}

test.each(["old1", "identity"])("all Secrets are rewritten before %s goes", async (old) => {
  const sim = await halfRotated({ controlPlane: 3 }, old);
  await converge(sim);
  expect(sim.cluster.secrets.unreadableWith(sim.machine("c3").active)).toEqual([]);
  expect(sim.cluster.snapshots.slice(-2).map(({ label }) => label)).toEqual([
    "before-key-rewrite",
    "before-key-removal",
  ]);
});

test("a run that is killed during the rewrite is finished by the next", async () => {
  const sim = await halfRotated();
  await killUpAfter(sim, "PATCH /api/v1/namespaces/apps/secrets/a");
  await converge(sim);
  expect(sim.cluster.snapshots.at(-1)?.label).toBe("before-key-removal");
});

test("the key stays while a Secret cannot be rewritten", async () => {
  const sim = await halfRotated();
  sim.cluster.secrets.denied.add("c");
  expectStopped(await sim.up(), ["refused", /\[key-in-use].*secrets\/apps\/c/]);
  sim.cluster.secrets.denied.clear();
  await converge(sim);
});

test("the key stays without a snapshot", async () => {
  const sim = await halfRotated();
  sim.inject("snapshotFails");
  expectStopped(await sim.up(), ["snapshot-failed"]);
});

test("the key stays while another node writes with it", async () => {
  const sim = await halfRotated({ controlPlane: 3 });
  sim.stack.patch(withKeys("new1", "old1"));
  sim.stack.patch(withKeys("old1", "new1"), "c3");
  await converge(sim);
  sim.stack.patch(withKeys("new1", "old1"));
  sim.stack.patch(withKeys("new1"), "c1");
  expectStopped(await sim.up(), ["refused", "[key-in-use] c3 still writes"]);
});

test("adding a key reads no Secret", async () => {
  const sim = await smallCluster({ patches: [withKeys("old1")] });
  const calls = recordCalls(sim, /secrets|snapshot/i);
  sim.stack.patch(withKeys("old1", "new1"), "c1");
  await converge(sim);
  expect(calls).toEqual([]);
});

test("a failed edit that writes with a new key is not rolled back to a config without it", async () => {
  const sim = await smallCluster({ workers: 0, patches: [withKeys("old1")] });
  sim.stack.patch(withKeys("new1", "old1"));
  sim.stack.patch("crashKubelet");
  expectFailed(await sim.up(), ["not-rolled-back"]);
});

test("a first write with a new key is refused in an edit that Talos may revert", async () => {
  const sim = await smallCluster({ workers: 0, patches: [withKeys("old1")] });
  sim.stack.patch(withKeys("new1", "old1"));
  sim.stack.patch("network");
  expectStopped(await sim.up(), { check: "encryption-key" });
});
