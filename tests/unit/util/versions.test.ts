import { expect, test } from "vitest";
import {
  findIncompatibility,
  findKubernetesUpgradeProblem,
  findTalosUpgradeProblem,
  isOlder,
} from "../../../lib/util/versions.ts";

test("each Talos version supports six Kubernetes minor versions", () => {
  expect(findIncompatibility("v1.8.4", "v1.26.1")).toBeUndefined();
  expect(findIncompatibility("v1.13.3", "v1.36.3")).toBeUndefined();
  expect(findIncompatibility("v1.14.1", "v1.31.0")).toBe(
    "Talos 1.14 supports Kubernetes 1.32 to 1.37",
  );
});

test("downgrades and skipped minor versions are refused", () => {
  expect(findTalosUpgradeProblem("v1.12.1", "v1.13.3")).toBeUndefined();
  expect(findTalosUpgradeProblem("v1.11.1", "v1.13.3")).toContain("first v1.12.x, then v1.13.3");
  expect(findTalosUpgradeProblem("v1.13.3", "v1.13.2")).toContain("older than the running v1.13.3");
  expect(findKubernetesUpgradeProblem("v1.34.0", "v1.36.3")).toContain(
    "first v1.35.x, then v1.36.3",
  );
  expect(findKubernetesUpgradeProblem("v1.36.3", "v1.36.2")).toContain("cannot be downgraded");
});

test("a pre-release comes before its release", () => {
  expect(isOlder("v1.14.0-rc.1", "v1.14.0")).toBe(true);
  expect(isOlder("v1.14.0-alpha.2", "v1.14.0-rc.1")).toBe(true);
  expect(isOlder("v1.14.0", "v1.14.0")).toBe(false);
  expect(isOlder("v1.9.10", "v1.10.2")).toBe(true);
});
