import { expect, test } from "vitest";
import {
  findIncompatibility,
  findVersionPathProblem,
  isOlder,
} from "../../../lib/util/versions.ts";

test("each Talos version supports six Kubernetes minor versions", () => {
  expect(findIncompatibility("v1.8.4", "v1.26.1")).toBeUndefined();
  expect(findIncompatibility("v1.13.3", "v1.36.3")).toBeUndefined();
  expect(findIncompatibility("v1.14.1", "v1.31.0")).toBe(
    "Talos 1.14 supports Kubernetes 1.32 to 1.37",
  );
});

test("Talos changes by at most one minor version", () => {
  const from = (running: string) => findVersionPathProblem("Talos", running, "v1.13.3");
  expect(from("v1.12.1")).toBeUndefined();
  expect(from("v1.13.4")).toBeUndefined();
  expect(from("v1.11.1")).toContain("first v1.12.x, then v1.13.3");
  expect(from("v1.14.0")).toBeUndefined();
  expect(from("v1.15.0")).toContain("does not go back more than one minor version");
});

test("a pre-release comes before its release", () => {
  expect(isOlder("v1.14.0-rc.1", "v1.14.0")).toBe(true);
  expect(isOlder("v1.14.0-alpha.2", "v1.14.0-rc.1")).toBe(true);
  expect(isOlder("v1.14.0", "v1.14.0")).toBe(false);
  expect(isOlder("v1.9.10", "v1.10.2")).toBe(true);
});
