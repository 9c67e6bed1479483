import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newestSnapshot, undeclaredMembers } from "../../../operations/etcd.ts";

test("the newest snapshot is the cluster's own, and not one of a cluster with a longer name", () => {
  const folder = mkdtempSync(join(tmpdir(), "backups-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const name of [
    "home-20260101T000000Z-first",
    "home-20260201T000000Z-by-hand",
    "home-lab-20270101T000000Z-first",
  ])
    writeFileSync(join(folder, `${name}.db`), "");
  expect(newestSnapshot(folder, "home")).toBe(join(folder, "home-20260201T000000Z-by-hand.db"));
  expect(newestSnapshot(folder, "lab")).toBeUndefined();
  expect(newestSnapshot(join(folder, "none"), "home")).toBeUndefined();
});

test("a member whose machine is gone is not that of the next machine at its address", () => {
  const nodes = [{ hostname: "c4", address: "10.0.0.13", role: "controlplane" as const }];
  const member = (hostname: string) => ({
    id: "1",
    hostname,
    address: "10.0.0.13",
    learner: false,
  });
  expect(undeclaredMembers([member("c3")], nodes)).toHaveLength(1);
  expect(undeclaredMembers([member("C4"), member("")], nodes)).toEqual([]);
});
