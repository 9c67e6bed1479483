import { expect, test } from "vitest";
import type { Release } from "../../../lib/config/apps/types.ts";
import type { OpenedStack } from "../../../lib/config/load.ts";
import { declare } from "../../../lib/rollout/declare.ts";
import { declaredRelease } from "../releases/fixtures.ts";

test.each<[Partial<Release>, object | undefined]>([
  [{}, { version: "1.20.1", isManaged: true }],
  [{ lifecycle: "bootstrap" }, { version: "1.20.1", isManaged: false }],
  [{ values: { image: { tag: "v1.20.2" } } }, { version: "v1.20.2", isManaged: true }],
  [{ chart: "flannel" }, undefined],
])("a CNI release with %j declares the Cilium %j", (edit, expected) => {
  const releases = [declaredRelease({ chart: "cilium", version: "1.20.1", cni: true, ...edit })];
  const stack = {
    bundle: { cluster: { id: "a" } },
    nodes: [],
    manifests: [],
    unevaluated: [],
    releases,
  };
  expect(declare(stack as unknown as OpenedStack).cilium).toEqual(expected);
});
