/** A patch selects no etcd that cannot read the data. The default of these clusters is 3.7. */
import { expect, test } from "vitest";
import { converge, disruptionsOf, expectStopped, smallCluster } from "../support/helpers.ts";

const withImage = (tag: string) => ({ cluster: { etcd: { image: `example/etcd:${tag}` } } });
const withoutImage = { cluster: { etcd: null } };

test.each(["v3.6.12", "3.6.12-0", "latest"])("the image %s is refused", async (tag) => {
  const sim = await smallCluster();
  sim.stack.patch(withImage(tag), "c1");
  expectStopped(await sim.up(), { check: "etcd-downgrade" });
});

test("removing a newer image is refused once etcd has converted its data", async () => {
  const sim = await smallCluster();
  sim.stack.patch(withImage("v3.8.0"), "c1");
  await converge(sim);
  sim.stack.patch(withoutImage, "c1");
  expectStopped(await sim.up(), { check: "etcd-downgrade", message: "format 3.8" });
});

test("a newer image that has reached only one member can be removed", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  sim.stack.patch(withImage("v3.8.0"), "c1");
  await converge(sim);
  sim.stack.patch(withoutImage, "c1");
  expect(disruptionsOf(await converge(sim))).toContain("reboot c1");
});

const on13 = (patch: object, controlPlane = 1) =>
  smallCluster({ controlPlane, stack: { talosVersion: "v1.13.6" }, patches: [patch] });

test.each([
  ["a pin", withImage("v3.7.1"), "v1.13.6"],
  ["the default of a new Talos", withoutImage, "v1.14.1"],
])("%s does not skip a minor version of etcd", async (_, patch, talosVersion) => {
  const sim = await on13(withImage("v3.5.21"));
  sim.stack.patch(patch);
  sim.stack.talosVersion = talosVersion;
  expectStopped(await sim.up(), { check: "etcd-upgrade", message: "an image of etcd 3.6" });
  sim.stack.patch(withImage("v3.6.8"));
  await converge(sim);
});

test("a member does not get two minor versions ahead of another", async () => {
  const sim = await on13(withImage("v3.5.21"), 3);
  sim.stack.patch(withImage("v3.6.8"), "c1");
  await converge(sim);
  sim.stack.patch(withImage("v3.7.1"), "c1");
  expectStopped(await sim.up(), { check: "etcd-upgrade" });
});

test.each([
  ["etcd 3.5", withImage("v3.5.21")],
  ["experimental-limit", { cluster: { etcd: { extraArgs: { "experimental-limit": "5" } } } }],
])("Talos 1.14 is not booted with %s", async (message, patch) => {
  const sim = await on13(patch);
  sim.stack.talosVersion = "v1.14.1";
  expectStopped(await sim.up(), { check: "etcd-upgrade", message });
});
