/** When the machine of a node may be deleted. */
import { expect, test, vi } from "vitest";
import {
  describeRelease,
  type ExposedMachine,
  findNeeded,
} from "../../../lib/operations/machine-release.ts";
import type { ReadContext } from "../../../lib/rollout/model/context.ts";
import { observeApi } from "../../../lib/rollout/observe/observe.ts";
import { RetryableError } from "../../../lib/util/errors.ts";

vi.mock("../../../lib/rollout/observe/observe.ts", async (original) => ({
  ...(await original<object>()),
  observeApi: vi.fn(),
}));

const w1: ExposedMachine = {
  hostname: "w1",
  urn: "urn:pulumi:home::infra::cloud:index:Server::w1",
  address: "203.0.113.2",
  custody: "protected",
  because: "undeclared",
};

const handshakes = { running: "trusted", blank: "untrusted", silent: "unreachable" };
const nodeWith = (name: string, address: string) => ({
  metadata: { name },
  status: { addresses: [{ type: "InternalIP", address }] },
});
const listings = {
  "lists it": [nodeWith("w1", "198.51.100.2")],
  "lists its address": [nodeWith("renamed", "203.0.113.2")],
  "lists only others": [nodeWith("c1", "203.0.113.1")],
  "does not answer": undefined,
};

test.each([
  ["running", "lists only others", "member"],
  ["running", "does not answer", "member"],
  ["blank", "lists it", "member"],
  ["blank", "lists only others", "out"],
  ["blank", "does not answer", "out"],
  ["silent", "lists it", "member"],
  ["silent", "lists its address", "member"],
  ["silent", "lists only others", "out"],
  ["silent", "does not answer", "unknown"],
] as const)(
  "if its machine is %s and Kubernetes %s, a node is: %s",
  async (machine, api, verdict) => {
    const nodes = listings[api];
    vi.mocked(observeApi).mockResolvedValue({ state: nodes ? "ready" : "unknown", nodes } as never);
    const talos = {
      probe: async () => handshakes[machine],
      maintenanceStage: async () => "maintenance",
      systemState: () => Promise.reject(new RetryableError("no answer")),
    };
    const context = { talos, cluster: { controlPlane: [] } } as unknown as ReadContext;
    const [needed] = await findNeeded(context, [w1]);
    expect(needed?.membership ?? "out").toBe(verdict);
  },
);

test("the steps after a removal lift the protection, and then delete the machine", () => {
  expect(describeRelease(w1, "home").split("\n").slice(1)).toEqual([
    `  pulumi state unprotect --stack home ${w1.urn}`,
    expect.stringMatching(/^ {2}pulumi up/),
  ]);
});
