/**
 * A rehearsal tries a change on a simulated copy of a cluster. This tests which charts it
 * uses: the real ones, or stand-ins (simplified substitutes that the lab has).
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { provideCharts } from "../../lab/rehearsal/charts.ts";
import { readApps } from "../../lib/config/apps/read.ts";
import type { Release } from "../../lib/config/apps/types.ts";
import { serveChart } from "../chart-repository.ts";
import { project } from "../project.ts";

describe("charts", () => {
  async function setUp() {
    const root = project();
    const repository = await serveChart("cilium", ["1.0.0", "1.1.0"]);
    const cilium = readApps(root, "apps").releases[0] as Release;
    const provide = (...edits: Partial<Release>[]) =>
      provideCharts(
        root,
        join(root, "mirror"),
        edits.map((edit) => ({ release: { ...cilium, ...edit }, source: repository.url })),
      );
    const mirrored = (version: string) => readFileSync(join(root, `mirror/cilium-${version}.tgz`));
    return { repository, provide, mirrored };
  }

  test("are real if they can be downloaded, although the lab has a stand-in", async () => {
    const { repository, provide, mirrored } = await setUp();
    expect(await provide({ version: "1.0.0" }, { version: "1.1.0" })).toEqual([
      { chart: "cilium", versions: ["1.0.0", "1.1.0"] },
    ]);
    expect(mirrored("1.1.0")).toEqual(repository.archives.get("1.1.0"));
  });

  test("are stand-ins in every version if one cannot be downloaded", async () => {
    const { repository, provide, mirrored } = await setUp();
    await provide({ version: "1.0.0" });
    repository.close();
    const [usage] = await provide({ version: "1.0.0" }, { version: "1.1.0" });
    expect(usage?.unreachable).toBe(repository.url);
    expect(mirrored("1.0.0")).not.toEqual(repository.archives.get("1.0.0"));
  });

  test("are not replaced by a stand-in if their version does not exist", async () => {
    await expect((await setUp()).provide({ version: "9.9.9" })).rejects.toThrow("9.9.9");
  });

  test("are not replaced by a stand-in if their digest is wrong", async () => {
    const release = { version: "1.0.0", digest: `sha256:${"0".repeat(64)}` };
    await expect((await setUp()).provide(release)).rejects.toThrow("digest");
  });
});
