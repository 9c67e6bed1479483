/** The client for os:operator. A request that the role may not send fails these tests. */

import { expect, test, vi } from "vitest";
import { Code } from "../../../../lib/clients/talos/grpc.ts";
import { OperatorTalos } from "../../../../lib/clients/talos/operator.ts";
import { resources, serve, unary } from "./fake-api.ts";
import { c1, w1 } from "./replay.ts";

vi.mock("../../../../lib/clients/talos/connection.ts");

const talos = new OperatorTalos({ ca: "", crt: "", key: "" }, [
  { address: c1, role: "controlplane", machineConfig: "of c1" },
  { address: w1, role: "worker", machineConfig: "of w1" },
]);
const denied = (error: string) => ({ code: Code.PermissionDenied, error });

test("the boot ID comes from a resource, which Talos 1.13 lacks", async () => {
  serve(resources("bootid", { "boot-id": { bootID: "4d1e" } }));
  expect(await talos.bootId(c1)).toBe("4d1e");
  serve(denied('resource type "BootIDs.runtime.talos.dev" is not supported'));
  await expect(talos.bootId(c1)).rejects.toThrow("with the cluster's secrets");
});

test("the declared config stands in, unless a supposed worker runs etcd", async () => {
  serve(
    resources("extensions"),
    unary("Version", { version: { tag: "v1.14.1" } }),
    unary("ServiceList", { services: [{ id: "etcd", state: "Running" }] }),
  );
  expect(await talos.systemState(c1)).toMatchObject({ active: "of c1", persisted: "of c1" });
  await expect(talos.systemState(w1)).rejects.toThrow("is declared as a worker, but runs etcd");
});

test("no file is read for the kernel's modules", async () => {
  serve(resources("volumestatus"));
  expect(await talos.osSettings(w1, ["volume", "module"])).toEqual({ volumes: {} });
});

test("the control plane's pods are expected although Talos 1.15 hides them", async () => {
  serve(denied("not authorized"));
  expect(await talos.staticPods(c1)).toHaveLength(3);
  expect(await talos.staticPods(w1)).toEqual([]);
});
