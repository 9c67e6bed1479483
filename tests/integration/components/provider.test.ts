/** `cluster.provider`, the Kubernetes provider for the user's own resources. */

import * as pulumi from "@pulumi/pulumi";
import { beforeAll, expect, test, vi } from "vitest";
import { findProviderReplacements } from "../../../lab/plugins/kubernetes/connect.ts";
import type { OpenedStack } from "../../../lib/config/load.ts";
import type { ReleaseOrder } from "../../../lib/rollout/model/plan.ts";
import type { Observed } from "../../../lib/rollout/observe/observe.ts";
import { registrationOf, registrations, waitsFor } from "../../unit/components/registrations.ts";
import { observe, registerCluster, setUpStack } from "./cluster.ts";

vi.mock("../../../components/program/progress.ts", () => ({ followRun: () => {} }));
// The tests create many clusters under the same mocks.
vi.mock("../../../components/program/once-per-run.ts", () => ({ oncePerRun: <T>(f: T) => f }));
vi.mock("../../../components/program/report.ts", () => ({ reportPreview: () => {} }));

const name = "provider (provider)";
let stack: OpenedStack;

beforeAll(async () => {
  stack = await setUpStack();
});

/** Runs a program that uses the provider, and returns the provider's inputs. */
async function registerProvider(
  changes: Partial<OpenedStack> = {},
  order?: ReleaseOrder,
  api?: Observed["api"],
) {
  const changed = { ...stack, ...changes };
  const observed = { ...observe(changed), ...(api && { api }) };
  await registerCluster(changed, { observed, order, use: (cluster) => cluster.provider });
  const inputs = JSON.parse(registrationOf(name).unmaskedInputs);
  return { ...inputs, kubeconfig: inputs.kubeconfig.value };
}

test("does not exist in a program that does not use it", async () => {
  await registerCluster(stack, {});
  expect(registrations.has(name)).toBe(false);
});

test.each([undefined, "after nodes", "CNI before nodes"] as const)(
  "waits for the nodes and the CNI (%s), but for no other release",
  async (order) => {
    await registerProvider({}, order);
    for (const earlier of ["w3-apply", "kube-system/cilium"])
      expect(waitsFor(name, earlier), earlier).toBe(true);
    expect(waitsFor(name, "web/site")).toBe(false);
  },
);

test("waits for Ready nodes if Talos installs Flannel", async () => {
  await registerProvider({ releases: [], manifests: [] });
  expect(waitsFor(name, "ready")).toBe(true);
});

test.each([
  [undefined, { bootstrap: true, ready: false }],
  ["CNI before nodes", { bootstrap: false, ready: false }],
  ["after nodes", { bootstrap: true, ready: true }],
] as const)("can install or repair the user's own CNI (%s)", async (order, expected) => {
  const withoutFlannel = (config: string) =>
    config.replace(/^( +)dnsDomain: .*$/m, "$&\n$1cni: { name: none }");
  const secretConfigs = new Map(
    [...stack.secretConfigs].map(([hostname, config]) => [hostname, withoutFlannel(config)]),
  );
  const releases = stack.releases.filter(({ cni }) => !cni);
  await registerProvider({ releases, secretConfigs }, order);
  const [bootstrap, ready] = ["bootstrap", "ready"].map((step) => waitsFor(name, step));
  expect({ bootstrap, ready }).toEqual(expected);
});

test("is not replaced when its server changes or is unknown, unlike a plain one", async () => {
  const before = await registerProvider();
  const api = { state: "ready", address: "10.0.0.2", nodes: [] } as const;
  const moved = await registerProvider({}, undefined, api);
  for (const kubeconfig of [moved.kubeconfig, pulumi.runtime.unknownValue]) {
    expect(findProviderReplacements(before, { ...moved, kubeconfig })).toEqual([]);
    expect(findProviderReplacements({ kubeconfig: before.kubeconfig }, { kubeconfig })).toEqual([
      "kubeconfig",
    ]);
  }
});

test("has a secret kubeconfig, and takes over no existing object", async () => {
  expect(await registerProvider()).not.toHaveProperty("upsertExistingObjects");
  expect(JSON.parse(registrationOf(name).inputs).kubeconfig).toBe("secret");
});
