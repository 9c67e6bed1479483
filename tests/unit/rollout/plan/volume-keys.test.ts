/**
 * Changes to disk encryption keys. Talos accepts a config even if it cannot apply a volume's keys,
 * so they are checked afterwards. A `final` failure is one that waiting does not fix.
 */
import { describe, expect, test } from "vitest";
import { type DiagnosticApi, readOsSettings } from "../../../../lib/clients/talos/diagnostics.ts";
import {
  changedOsSettings,
  findIneffectiveSettings,
} from "../../../../lib/machine-config/os-settings.ts";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import type { ConfiguredNode } from "../../../../lib/rollout/observe/observe.ts";
import { findLostVolumeKeys } from "../../../../lib/rollout/validation/volume-keys.ts";

const refusalsOf = (active: string, machineConfig: string) =>
  findLostVolumeKeys({ machineConfig } as NodeSpec, { active } as ConfiguredNode);

const configFormats = {
  document: (keys: string) =>
    `{ kind: VolumeConfig, name: STATE, encryption: { keys: [${keys}] } }`,
  v1alpha1: (keys: string) => `machine: { systemDiskEncryption: { state: { keys: [${keys}] } } }`,
};
const nodeId = "{ slot: 0, nodeID: {} }";
const tpm = "{ slot: 1, tpm: {} }";

describe.each(Object.entries(configFormats))("in the %s format", (_, config) => {
  test.each([
    [nodeId, "{ slot: 0, tpm: {} }"],
    [nodeId, "{ slot: 1, nodeID: {} }"],
    [nodeId, "{ slot: 0, nodeID: {}, lockToState: true }"],
    ["{ slot: 0, static: { passphrase: a } }", "{ slot: 0, static: { passphrase: b } }"],
  ])("replacing the only key %s by %s is refused", (before, after) => {
    expect(refusalsOf(config(before), config(after))).toMatchObject([
      { severity: "refusal", message: expect.stringContaining("STATE would lose every key") },
    ]);
  });

  test("an edit fails if Talos cannot add an encryption key that is still declared", async () => {
    const spec = {
      phase: "ready",
      encryptionFailedSyncs: ["error adding key slot 1 *keys.TPM: none"],
    };
    const talos = { get: async () => [{ metadata: { id: "STATE" }, spec }] };
    const status = await readOsSettings(talos as unknown as DiagnosticApi, "", ["volume"]);
    const both = config(`${nodeId}, ${tpm}`);
    const [id] = changedOsSettings(config(nodeId), both);
    expect(findIneffectiveSettings(both, status)).toMatchObject([{ id, isPermanent: true }]);
    expect(findIneffectiveSettings(config(nodeId), status)).toEqual([]);
  });

  test("replacing one of two keys in one run is refused, because no boot would enroll it", () => {
    const passphrase = "{ slot: 2, static: { passphrase: a } }";
    expect(refusalsOf(config(`${nodeId}, ${tpm}`), config(`${tpm}, ${passphrase}`))).toMatchObject([
      { severity: "refusal", message: expect.stringContaining("would not enroll the new key") },
    ]);
  });

  test("a key can be rotated in two runs", () => {
    expect(refusalsOf(config(nodeId), config(`${nodeId}, ${tpm}`))).toEqual([]);
    expect(refusalsOf(config(`${nodeId}, ${tpm}`), config(tpm))).toEqual([]);
  });
});
