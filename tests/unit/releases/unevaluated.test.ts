/** Only a run that would install what cannot be evaluated is refused. */
import { expect, test } from "vitest";
import type { Unevaluated } from "../../../lib/config/apps/types.ts";
import type { CheckName } from "../../../lib/config/checks.ts";
import type { ApiReader } from "../../../lib/releases/api.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { checkUnevaluated } from "../../../lib/releases/unevaluated.ts";
import { prevents } from "../../../lib/rollout/model/finding.ts";
import type { PlanSources } from "../../../lib/rollout/plan/sources.ts";
import { byFlux, declaredRelease, fakeClients, httpError, revision } from "./fixtures.ts";

const release = declaredRelease({ lifecycle: "bootstrap" });
const common = { file: "apps/system/app/release.yaml", causes: ["it has moved"] };
const parts = {
  release: { ...common, type: "release", release },
  crds: { ...common, type: "release", release: { ...release, lifecycle: "crds" } },
  after: { ...common, type: "objects after release", release },
  before: { ...common, type: "objects before releases" },
} as const satisfies Record<string, Unevaluated>;

const fail = () => Promise.reject(httpError(500));
const apis = {
  installed: () => fakeClients([revision(2, "deployed", byFlux)]).api,
  absent: () => fakeClients([]).api,
  unreadable: () => ({ get: fail, find: fail, request: fail }),
  unreachable: () => undefined,
} satisfies Record<string, () => ApiReader | undefined>;

/** What `checkUnevaluated` reads of a cluster with one node in this state. */
function sourcesOf(state: "configured" | "maintenance", allow: string[] = []): PlanSources {
  const nodes = new Map([["c1", { state }]]);
  const api = { state: state === "configured" ? "ready" : "down" };
  const declared = { nodes: [{ hostname: "c1", role: "controlplane" }], cluster: { allow } };
  return { declared, observed: { nodes, api }, allowedForRun: [] } as unknown as PlanSources;
}

async function refusalsOf(part: Unevaluated, state: keyof typeof apis, sources: PlanSources) {
  const api = apis[state]();
  const releases = part.type === "release" ? [] : [release];
  const stack = { releases, manifests: [], unevaluated: [part] };
  const findings = await checkUnevaluated(api, stack, await observeApps(api, stack), sources);
  return findings.filter(prevents).map(({ check }) => check);
}

for (const [name, part] of Object.entries(parts)) {
  test.each(["installed", "unreadable", "unreachable"] as const)(
    `the part "${name}" blocks nothing if the release is %s`,
    async (state) => expect(await refusalsOf(part, state, sourcesOf("configured"))).toEqual([]),
  );

  test(`the part "${name}" refuses the release's installation, and a new cluster`, async () => {
    const refused: CheckName[] = ["unevaluated-app"];
    expect(await refusalsOf(part, "absent", sourcesOf("configured"))).toEqual(refused);
    expect(await refusalsOf(part, "unreachable", sourcesOf("maintenance"))).toEqual(refused);
  });
}

test.each([
  [parts.release, "check/unevaluated-app/system/app"],
  [parts.before, "check/unevaluated-app/flux.yaml"],
])("an override lets the run go on without the part (%#)", async (part, override) => {
  expect(await refusalsOf(part, "absent", sourcesOf("configured", [override]))).toEqual([]);
});

test.each([
  ["begins to deploy", true, ["duplicate-add-on"]],
  ["already deploys", false, []],
])(
  "if Talos %s what a release replaces, the refusals are as listed",
  async (_, disabled, checks) => {
    const sources = sourcesOf("configured");
    const active = JSON.stringify({ version: "v1alpha1", cluster: { coreDNS: { disabled } } });
    Object.assign(sources.observed.nodes.get("c1") as object, { active });
    const part = { ...parts.release, replaces: ["coredns"] } as const;
    expect(await refusalsOf(part, "installed", sources)).toEqual(checks);
  },
);
