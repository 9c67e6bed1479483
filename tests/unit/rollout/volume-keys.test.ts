import { describe, expect, test } from "vitest";
import { findLostVolumeKeys } from "../../../rollout/dependencies.ts";

const forms = {
  document: (keys: string) =>
    `{ kind: VolumeConfig, name: STATE, encryption: { keys: [${keys}] } }`,
  v1alpha1: (keys: string) => `machine: { systemDiskEncryption: { state: { keys: [${keys}] } } }`,
};
const nodeId = "{ slot: 0, nodeID: {} }";
const tpm = "{ slot: 1, tpm: {} }";

describe.each(Object.entries(forms))("as %s", (_, config) => {
  test.each([
    [nodeId, "{ slot: 0, tpm: {} }"],
    ["{ slot: 0, static: { passphrase: a } }", "{ slot: 0, static: { passphrase: b } }"],
  ])("replacing the only key %s by %s is refused", (before, after) => {
    expect(findLostVolumeKeys(config(before), config(after))).toEqual([
      expect.stringContaining("STATE would lose every key"),
    ]);
  });

  test("a key can be rotated in two runs", () => {
    expect(findLostVolumeKeys(config(nodeId), config(`${nodeId}, ${tpm}`))).toEqual([]);
    expect(findLostVolumeKeys(config(`${nodeId}, ${tpm}`), config(tpm))).toEqual([]);
  });
});
