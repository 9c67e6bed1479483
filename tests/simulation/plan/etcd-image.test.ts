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
