/** The hashes on a Node outlive the version of phoebe that wrote them. */
import { expect, onTestFinished, test, vi } from "vitest";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { hashesOfConfig } from "../../../../lib/machine-config/impact.ts";
import { annotationPatch } from "../../../../lib/rollout/model/node-annotations.ts";
import {
  hasConfigDrifted,
  nodeStateOf,
  recordRunning,
} from "../../../../lib/rollout/model/node-state.ts";

const newlyProtected = vi.hoisted(() => new Set<string>());
vi.mock("../../../../lib/machine-config/lookup.ts", async (original) => {
  const lookup = await original<typeof import("../../../../lib/machine-config/lookup.ts")>();
  const factAbout: typeof lookup.factAbout = (path, fact) =>
    fact === "protected" && newlyProtected.has(path.slice(0, 2).join("."))
      ? (true as never)
      : lookup.factAbout(path, fact);
  return { ...lookup, factAbout };
});

function protect(path: string): void {
  newlyProtected.add(path);
  onTestFinished(() => newlyProtected.clear());
}

const config = `version: v1alpha1
machine:
  token: abc.def
  env: { A: b }
  nodeLabels: { zone: north }
  nodeAnnotations: { rack: a }
---
apiVersion: v1alpha1
kind: UserVolumeConfig
name: media
provisioning: { minSize: 1GiB }
`;
const relabeled = config.replace("north", "south");

function nodeThatRan(recorded: string): KubernetesNode {
  const record = recordRunning({ config: recorded, image: undefined, generation: 1 });
  const metadata = annotationPatch(undefined, record(nodeStateOf(undefined)));
  return { metadata } as unknown as KubernetesNode;
}

test("protecting one more setting does not make a node look changed by hand", () => {
  const node = nodeThatRan(config);
  const [before] = hashesOfConfig(config);
  protect("machine.nodeLabels");
  expect(hashesOfConfig(config)[0]).not.toBe(before);
  expect(hasConfigDrifted(node, config)).toBe(false);
});

test("protecting one more setting hides no manual change", () => {
  const node = nodeThatRan(config);
  protect("machine.nodeLabels");
  expect(hasConfigDrifted(node, config.replace("A: b", "A: c"))).toBe(true);
  expect(hasConfigDrifted(node, relabeled)).toBe(true);
});

test("a manual change of an unprotected setting needs no consent", () => {
  expect(hasConfigDrifted(nodeThatRan(config), relabeled)).toBe(false);
});

// If this fails, every existing cluster would look changed by hand. Do not update the value.
test("the hash of all settings never changes", () => {
  expect(hashesOfConfig(config)[1]).toBe("d7ad970f66d10c5b");
});
