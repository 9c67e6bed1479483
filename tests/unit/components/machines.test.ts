import * as pulumi from "@pulumi/pulumi";
import type { RegisterResourceRequest } from "@pulumi/pulumi/proto/resource_pb.js";
import { getMonitor } from "@pulumi/pulumi/runtime/settings.js";
import { beforeAll, expect, test, vi } from "vitest";
import { makeMachines } from "../../../components/machines.ts";

// Pulumi's mocks do not support hooks.
vi.mock("@pulumi/pulumi", async (original) => ({
  ...(await original<typeof pulumi>()),
  ResourceHook: class {
    name = "hook";
    __pulumiResourceHook = true;
  },
}));

let awaited: string[];
let protection: Record<string, boolean | undefined>;

beforeAll(async () => {
  await pulumi.runtime.setMocks({
    newResource: ({ name }) => ({ id: name, state: {} }),
    call: () => ({}),
  });
  const monitor = getMonitor() as unknown as {
    registerResource(request: RegisterResourceRequest): void;
  };
  const { calls } = vi.spyOn(monitor, "registerResource").mock;

  await pulumi.runtime.runInPulumiStack(async () => ({}));
  await makeMachines(import.meta.dirname, "machines.fixture.ts");
  awaited = calls.map(([request]) => request.getName());

  const { Machine } = await import("./machines.fixture.ts");
  const cluster = new pulumi.ComponentResource("phoebe:index:TalosCluster", "cluster");
  const later = [new Machine("late"), new Machine("step", { parent: cluster })];
  await new Promise((done) => pulumi.all(later.map(({ urn }) => urn)).apply(done));
  protection = Object.fromEntries(calls.map(([call]) => [call.getName(), call.getProtect()]));
});

test.each(["plain", "child", "lazy", "late"])("a %s machine is protected by default", (name) => {
  expect(protection[name]).toBe(true);
});

test("protect: false applies to a resource and its children", () => {
  expect(protection).toMatchObject({ "opted-out": false, "opted-out-child": false });
});

test("the cluster's own resources are not affected", () => {
  expect(protection).toMatchObject({ cluster: false, step: false });
});

test("the cluster waits for a machine that an apply creates", () => {
  expect(awaited).toContain("lazy");
});
