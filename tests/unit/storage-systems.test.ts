/** What has to hold for every storage system, including one that is added later. */
import { describe, expect, test, vi } from "vitest";
import type { KubernetesClient } from "../../lib/clients/kubernetes/client.ts";
import { findOverrideProblem, overrideKinds } from "../../lib/config/overrides.ts";
import { nameOfFault } from "../../lib/rollout/health/faults.ts";
import { readKnownData } from "../../lib/rollout/observe/data/volumes.ts";
import { riskOf } from "../../lib/rollout/stop/remedy-text.ts";
import { findUncheckedDrivers } from "../../lib/rollout/validation/unchecked-storage.ts";
import { storageSystems } from "../../lib/storage/systems.ts";

describe.each(storageSystems)("$name", (system) => {
  const { example } = system.override;

  test("the override that an error suggests is accepted and documented", () => {
    const [path = "", limit] = example.split("=");
    const part = path.split("/").slice(1).join("/");
    const suggested = nameOfFault({
      subject: { kind: "storage", name: system.name, part },
      type: "InstancesReady",
      status: "False",
      count: limit ? Number(limit) : undefined,
    });
    expect(suggested).toBe(example);
    expect(findOverrideProblem(suggested, "run")).toBeUndefined();
    expect(overrideKinds).toContain(system.override);
  });

  test("its override is said to risk data", () => {
    expect(riskOf(example)).toBe(system.overrideRisk);
    expect(system.overrideRisk).toContain("data");
  });

  test("its drivers do not cover a driver of another system", () => {
    expect(system.csiDrivers.filter((driver) => driver.test("csi.example.com"))).toEqual([]);
  });

  test("a wipe asks it for its replicas", async () => {
    const data = { volumes: [{ name: "a", description: "a replica" }], disposable: ["/var/a"] };
    vi.spyOn(system, "readData").mockResolvedValueOnce(data);
    const get = async (path: string) =>
      path === "/apis" ? { groups: [{ name: system.group }] } : { items: [] };
    expect(await readKnownData({ get } as KubernetesClient, (node) => node)).toEqual(data);
  });
});

test.each(["driver.longhorn.io", "rook-ceph.rbd.csi.ceph.com", "cephfs.csi.ceph.com"])(
  "the preview does not warn that nothing checks the driver %s",
  (driver) => expect(findUncheckedDrivers([{ driver, volumes: 1 }], [])).toEqual([]),
);
