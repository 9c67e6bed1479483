import { expect, test } from "vitest";
import {
  findBootError,
  generateConfig,
  generateSecrets,
} from "../../../../lib/config/machines/generate.ts";
import { findUnloadableConfigs } from "../../../../lib/rollout/gates/boot-configs.ts";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import { refuseRejectedConfigs } from "../../../../lib/rollout/plan/dry-run.ts";

const valid = await generateConfig(
  {
    clusterName: "a",
    endpoint: "https://192.0.2.1:6443",
    talosContract: "v1.13",
    kubernetesVersion: "v1.35.1",
    role: "worker",
  },
  await generateSecrets("v1.6"),
  // A node that was installed from a disk image needs no such section.
  ["machine: { install: { $patch: delete } }"],
);
const invalid = `${valid}\n---\n{ apiVersion: v1alpha1, kind: ExtensionServiceConfig, name: nut }\n`;

async function refusalsOf(config: string, from: string, to: string) {
  const node = { hostname: "w1", machineConfig: "" } as NodeSpec;
  const action = { type: "upgrade", hostname: "w1", phase: "apply", from, to } as const;
  const planned = [{ node, tasks: [{ action, config }] }];
  return refuseRejectedConfigs(
    await findUnloadableConfigs({ findConfigError: findBootError }, planned),
  );
}

test("a minor upgrade is refused if talosctl rejects the config that the node would boot", async () => {
  expect(await refusalsOf(invalid, "v1.13.3", "v1.14.1")).toMatchObject([
    {
      check: "rejected-config",
      hostnames: ["w1"],
      message: expect.stringMatching(/would boot the new Talos.*no config files found/),
    },
  ]);
});

test("a valid config and a patch upgrade are not refused", async () => {
  expect(await refusalsOf(valid, "v1.13.3", "v1.14.1")).toEqual([]);
  expect(await refusalsOf(invalid, "v1.14.0", "v1.14.1")).toEqual([]);
});
