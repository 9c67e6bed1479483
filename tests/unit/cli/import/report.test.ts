import { expect, test } from "vitest";
import { formatRebuildFile, notesOfRebuild } from "../../../../cli/import/report.ts";
import type { Rebuild } from "../../../../lib/releases/rebuild/check.ts";

test("REBUILD.md names an unchecked chart, without this computer's network error", () => {
  const findings: Rebuild["findings"] = [
    { severity: "unchecked", path: "kube-system/cilium", detail: "dial tcp: no such host" },
  ];
  const text = formatRebuildFile("home", notesOfRebuild({ findings } as Rebuild));
  expect(text).toContain("kube-system/cilium");
  expect(text).not.toContain("dial tcp");
});
