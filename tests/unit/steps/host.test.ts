/** Tests how the rollout uses environment variables, files and processes. */

import { execFileSync, spawnSync } from "node:child_process";
import { readdirSync, statSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { describe, expect, test, vi } from "vitest";
import { currentProcess } from "../../../lib/clients/system.ts";
import { connect, readOverrides } from "../../../lib/rollout/connect.ts";
import { snapshotsIn } from "../../../lib/rollout/snapshot-store.ts";
import { project } from "../../support/project.ts";
import { cluster, credentials } from "./host.fixtures.ts";

vi.mock("node:os", async (original) => ({
  ...(await original<object>()),
  userInfo() {
    throw new Error("uv_os_get_passwd returned ENOENT");
  },
}));

describe("the environment", () => {
  test("allows nothing by default", () => {
    expect(readOverrides({})).toMatchObject({ allow: [] });
  });

  test("sets the allowed names", () => {
    const env = { PHOEBE_ALLOW: "check/image-drift/c1, skip/drain/w1@3f2a9c" };
    expect(connect(cluster, { talos: credentials, env })).toMatchObject({
      overrides: { allow: ["check/image-drift/c1", "skip/drain/w1@3f2a9c"] },
    });
  });

  test("cannot allow everything", () => {
    expect(() => readOverrides({ PHOEBE_ALLOW: "all" })).toThrow(/PHOEBE_ALLOW.*all/);
  });
});

describe("the process that holds the rollout's Lease", () => {
  const withUnusedPid = ({ id }: { id: string }) =>
    id.replace(`/${process.pid}/`, `/${spawnSync("true").pid}/`);

  test("with the same hostname in another PID namespace never counts as exited", () => {
    // The argument identifies the PID namespace.
    const [current, other] = [currentProcess("a"), currentProcess("b")];
    expect(other.name).toBe(current.name);
    expect(current.hasExited(withUnusedPid(other))).toBe(false);
  });

  test("has a name under a UID without a passwd entry", () => {
    expect(currentProcess().name).toMatch(/^uid-\d+@/);
  });
});

describe("an etcd snapshot", () => {
  const home = { name: "home", id: "0a1b2c3d" };

  test.each(["other/folder", "patches", "."])(
    "in %s is private, and ignored by git from its first byte",
    async (folder) => {
      const cwd = project();
      const untracked = () =>
        String(execFileSync("git", ["status", "--porcelain", "-uall"], { cwd }));
      execFileSync("git", ["init", "--quiet"], { cwd });
      const store = snapshotsIn(join(cwd, folder), home);
      const path = await store.save("first", async (file) => {
        for (const name of [`${file}.part`, file]) writeFileSync(name, "");
        expect(untracked()).not.toContain("home-");
      });
      expect(untracked()).not.toContain("home-");
      expect(statSync(path).mode & 0o777).toBe(0o600);
      expect(store.newest()).toMatchObject({ path, label: "first" });
    },
  );

  test("that fails leaves no file", async () => {
    const folder = join(project(), "backups");
    const saving = snapshotsIn(folder, home).save("first", async (file) => {
      writeFileSync(file, "");
      throw new Error("wrong checksum");
    });
    await expect(saving).rejects.toThrow("wrong checksum");
    expect(readdirSync(folder)).toEqual([".gitignore"]);
  });

  test("is looked up by the cluster's ID, and dated by the timestamp in its file name", () => {
    const names = [
      "was-renamed-0a1b2c3d-20200101T000000Z-first.db",
      "home-0a1b2c3d-20200201T000000Z-by-hand.db",
      "home-0a1b2c3d-20200301T000000Z-killed.db.1",
      "home-ffffffff-20210101T000000Z-first.db",
    ];
    const folder = project(Object.fromEntries(names.map((name) => [name, ""])));
    const newest = snapshotsIn(folder, home).newest();
    expect(basename(newest?.path ?? "")).toBe("home-0a1b2c3d-20200201T000000Z-by-hand.db");
    expect(newest?.ageSeconds).toBeGreaterThan(3600);
    expect(snapshotsIn(folder, { ...home, id: "11111111" }).newest()).toBeUndefined();
    expect(snapshotsIn(join(folder, "none"), home).newest()).toBeUndefined();
  });
});
