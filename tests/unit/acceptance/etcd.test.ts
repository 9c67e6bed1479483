import { expect, test, vi } from "vitest";
import { backUpAndRestore, checkEtcdFlag, checkRestored } from "../../acceptance/etcd.ts";
import type { Machine } from "../../acceptance/machines.ts";
import { kubectl, runLogged, talosctl } from "../../acceptance/programs.ts";
import { runTool } from "../../support/programs.ts";
import { project } from "../../support/project.ts";

// The real module would take over this process's signals.
vi.mock("../../acceptance/programs.ts", () => ({
  kubectl: vi.fn(),
  talosctl: vi.fn(),
  runLogged: vi.fn(),
}));
vi.mock("../../support/programs.ts", () => ({ runTool: vi.fn() }));

test.each([
  ["runs with the flag", "7\n", "etcd\0--max-txn-ops=256\0", 0],
  ["still runs without it", "7\n", "etcd\0", 1],
  ["does not run", "", "etcd\0--max-txn-ops=256\0", 1],
])("an etcd that %s", async (_, pids, commandLine, problems) => {
  vi.mocked(talosctl).mockImplementation(async (_address, _read, path) =>
    path === "/proc/7/cmdline" ? commandLine : pids,
  );
  expect(await checkEtcdFlag({ hostname: "c1" } as Machine)).toHaveLength(problems);
});

test("a restore has failed if what was written after the snapshot is still there", async () => {
  vi.mocked(kubectl).mockResolvedValue("configmap/acceptance-after-snapshot\n");
  expect(await checkRestored()).toHaveLength(1);
});

test("an interrupted restore is resumed with the same snapshot", async () => {
  vi.spyOn(console, "log").mockImplementation(() => {});
  vi.mocked(runTool).mockResolvedValueOnce("first.db\n").mockResolvedValueOnce("second.db\n");
  vi.mocked(runLogged).mockRejectedValueOnce(new Error("interrupted"));
  const folder = project({});
  await expect(backUpAndRestore(folder, "log")).rejects.toThrow("interrupted");
  await backUpAndRestore(folder, "log");
  expect(vi.mocked(runLogged).mock.lastCall?.[2]).toContain("first.db");
});
