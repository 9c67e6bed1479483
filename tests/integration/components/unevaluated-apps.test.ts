import { expect, test, vi } from "vitest";
import type { Unevaluated } from "../../../lib/config/apps/types.ts";
import { declare } from "../../../lib/rollout/declare.ts";
import { prevents } from "../../../lib/rollout/model/finding.ts";
import { checkKubePrism } from "../../../lib/rollout/validation/lost-access.ts";
import { registrationOf, registrations } from "../../unit/components/registrations.ts";
import { registerCluster, setUpStack } from "./cluster.ts";

vi.mock("../../../components/program/progress.ts", () => ({ followRun: () => {} }));
vi.mock("../../../components/program/once-per-run.ts", () => ({ oncePerRun: <T>(f: T) => f }));
vi.mock("../../../components/program/report.ts", () => ({ reportPreview: () => {} }));

/** Returns a stack whose releases Flux owns, and that stack once they cannot be evaluated. */
async function setUpStacks() {
  const stack = await setUpStack();
  const releases = stack.releases.map((each) => ({ ...each, lifecycle: "bootstrap" as const }));
  const unevaluated = releases.map(
    (release): Unevaluated => ({ type: "release", release, file: "release.yaml", causes: [] }),
  );
  return { before: { ...stack, releases }, after: { ...stack, releases: [], unevaluated } };
}

test("releases that cannot be evaluated keep their steps, which ignore their inputs", async () => {
  const { before, after } = await setUpStacks();
  const names = ["kube-system/cilium", "web/site", "web/site-after"];
  await registerCluster(before, {});
  const urns = names.map((name) => registrationOf(name).urn);
  await registerCluster(after, {});
  expect(names.map((name) => registrations.get(name))).toMatchObject(
    urns.map((urn) => ({ urn, ignoreChanges: ["*"] })),
  );
});

test("the nodes' steps keep their inputs", async () => {
  const { before, after } = await setUpStacks();
  const { apps, expectsCni } = declare(before);
  expect(declare(after)).toMatchObject({ apps, expectsCni });
});

test("KubePrism cannot be moved while the CNI's values are unknown", async () => {
  const { nodes, localApiClients } = declare((await setUpStacks()).after);
  const active = nodes[0]?.machineConfig ?? "";
  const edit = { active, declared: active.replace("port: 7445", "port: 7446") };
  expect(checkKubePrism([edit], localApiClients).filter(prevents)).toHaveLength(1);
});
