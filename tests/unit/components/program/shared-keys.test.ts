/** Two stacks whose configs have the same keys, each with its own ciphertext. */
import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { assertKeysUnused } from "../../../../components/program/shared-keys.ts";
import { readOwnState, readStackState } from "../../../../components/program/state.ts";
import type { Bundle } from "../../../../lib/config/secrets/bundle.ts";
import { UserError } from "../../../../lib/util/errors.ts";
import { project, stackFile } from "../../../support/project.ts";

const current = vi.hoisted(() => ({ root: "." }));
vi.mock("../../../../components/program/state.ts");
vi.mock("../../../../lib/util/paths.ts", async (original) => ({
  ...(await original<object>()),
  get projectRoot() {
    return current.root;
  },
}));

const type = "pulumi:providers:kubernetes";
const urn = `urn:pulumi:home::infra::phoebe:index:TalosCluster$${type}::kubernetes`;
const stateWith = (...ids: string[]) => ({
  stack: "home",
  resources: ids.map((clusterIdentifier) => ({ urn, type, inputs: { clusterIdentifier } })),
});
type State = ReturnType<typeof stateWith> | UserError;

/** Checks the stack `copy`, whose keys have the cluster ID `a`. */
async function check(own: State, ofHome: State): Promise<void> {
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "infra", "copy");
  const encrypted = (secure: string) => stackFile({ secrets: { bundle: { secure } } });
  current.root = project({
    "Pulumi.home.yaml": encrypted("v1:one"),
    "Pulumi.copy.yaml": encrypted("v1:two"),
  });
  vi.mocked(readOwnState).mockResolvedValue(own);
  vi.mocked(readStackState).mockResolvedValue(ofHome);
  const bundle = { cluster: { id: "a" } } as Bundle;
  await assertKeysUnused({ secrets: { bundle: "text" }, bundle });
}

test("a new stack with the keys of another stack's cluster is refused", async () => {
  await expect(check(stateWith(), stateWith("a"))).rejects.toThrow("the keys of the stack home");
});

test.each([
  ["the other cluster has other keys", stateWith(), stateWith("b")],
  ["the other stack is not in this backend", stateWith(), new UserError("no such stack")],
  ["it already has its cluster", stateWith("a"), stateWith("a")],
])("a stack is accepted if %s", async (_, own, ofHome) => {
  await expect(check(own, ofHome)).resolves.toBeUndefined();
});
