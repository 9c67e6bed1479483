/** The plan for a release. Every revision has version 2.0.0 of Cilium's chart. */
import { describe, expect, test } from "vitest";
import { invalidFieldsIn } from "../../../lib/clients/kubernetes/client.ts";
import { ProgramError } from "../../../lib/clients/process.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { assertUpgradePasses, type PlanOptions, planReleases } from "../../../lib/releases/plan.ts";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import { formatReleases } from "../../../lib/rollout/format/releases.ts";
import { withSeverity } from "../../../lib/rollout/model/finding.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import { committed } from "../../support/committed.ts";
import {
  byFlux,
  byInstallStep,
  byProvider,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
} from "./fixtures.ts";

const object = (apiVersion: string, kind: string, name: string, fields = {}) => ({
  apiVersion,
  kind,
  metadata: { name },
  ...fields,
});
const deployment = (spec: object) => object("apps/v1", "Deployment", "dns", { spec });
const configMap = (data: object) => object("v1", "ConfigMap", "settings", { data });
const secretWith = (value: string) => object("v1", "Secret", "tls", { data: { a: btoa(value) } });
const widget = (spec: object) => object("example.com/v1", "Widget", "one", { spec });
const claim = object("v1", "PersistentVolumeClaim", "photos");
const crd = object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com", {
  spec: {
    group: "example.com",
    names: { plural: "widgets" },
    versions: [{ name: "v1", served: true }],
  },
});
type Manifest = ReturnType<typeof object>;
const yamlOf = (objects: readonly Manifest[]) =>
  objects.map((each) => JSON.stringify(each)).join("\n---\n");

/** A cluster with the objects `before`, and a chart that renders the objects `after`. */
function upgrading(
  before: readonly Manifest[],
  after: readonly Manifest[],
  config: object = { replicas: 2 },
  history = [revision(1, "deployed", { ...byProvider, config, manifest: yamlOf(before) })],
) {
  const answers: Record<string, object> = { "/version": {}, "/apis": { groups: [] } };
  for (const each of before) {
    const base = each.apiVersion === "v1" ? "/api/v1" : `/apis/${each.apiVersion}`;
    const resource = { name: `${each.kind.toLowerCase()}s`, kind: each.kind };
    answers[base] = { resources: [resource] };
    answers[`${base}/${resource.name}/${each.metadata.name}`] = each;
  }
  const clients = fakeClients(history, answers);
  clients.helm.dryRun.mockResolvedValue(yamlOf(after));
  clients.helm.renderChart.mockResolvedValue(yamlOf(after));
  return clients;
}

async function planFor(
  clients: ReturnType<typeof fakeClients>,
  declared: Partial<Release> = {},
  options: Partial<PlanOptions> = {},
) {
  const releases = [declaredRelease({ version: "2.0.0", values: { replicas: 3 }, ...declared })];
  const stack = { clusterName: "home", releases, manifests: [] };
  const scope = { ...allowing(), ...options, isUnfinished: false, confirmed: [] };
  const apps = await observeApps(clients.api, stack, options.allow && scope);
  const { changes, findings } = await planReleases(clients, stack, apps, {
    ...allowing(),
    hasEarlierWork: false,
    mayReadCluster: true,
    ...committed,
    ...options,
  });
  return {
    lines: formatReleases(changes),
    refusals: withSeverity("refusal", findings).map(formatFinding).join("\n"),
    warnings: [
      ...apps.warnings,
      ...[...apps.refusals, ...withSeverity("warning", findings)].map(formatFinding),
    ].join("\n"),
  };
}
const allowing = (...forRun: string[]) => ({ allow: forRun, allowedForRun: forRun });

test("an unchanged release is not rendered", async () => {
  const values = { replicas: 2, limits: { cpu: null }, tolerations: [] };
  const clients = upgrading([], [], values);
  expect(await planFor(clients, { version: "v2.0.0", values })).toEqual({
    lines: [],
    refusals: "",
    warnings: "",
  });
  expect(clients.helm.dryRun).not.toHaveBeenCalled();
});

test("a new version shows what restarts, and sends only dry runs", async () => {
  const clients = upgrading(
    [deployment({ template: { a: 1 } })],
    [deployment({ template: { b: 2 } })],
  );
  const { lines } = await planFor(clients, { version: "2.0.1", values: { replicas: 2 } });
  expect(lines).toEqual(["system/app   2.0.0 → 2.0.1: restarts Deployment dns"]);
  expect(clients.api.request.mock.calls).toEqual([
    [
      "/apis/apps/v1/deployments/dns?dryRun=All",
      { method: "PATCH", body: { spec: { template: { a: null, b: 2 } } } },
    ],
  ]);
});

test("an edit of only a ConfigMap says that nothing restarts", async () => {
  const { lines } = await planFor(upgrading([configMap({ a: "2" })], [configMap({ a: "3" })]));
  expect(lines).toEqual([
    "system/app   values: restarts nothing",
    "  replicas: 2 → 3",
    "  changes ConfigMap settings",
  ]);
});

test("the order in which Helm stores keys is no change", async () => {
  const serverWith = (zone: string) => ({ zone, port: 53, description: "a".repeat(20).split("") });
  const { description, port, zone } = serverWith("a.example");
  const clients = upgrading([], [], { servers: [{ description, port, zone }] });
  const { lines } = await planFor(clients, { values: { servers: [serverWith("b.example")] } });
  expect(lines.filter((line) => /^ {2}[-+] /.test(line))).toEqual([
    "  -   zone: a.example",
    "  +   zone: b.example",
  ]);
});

test.each(["../api/v1/secrets#", "../api/v1", "apps/v1/.."])(
  "a chart cannot make the dry run request the path %s",
  async (apiVersion) => {
    const clients = upgrading([], [object(apiVersion, "Widget", "one")]);
    await planFor(clients);
    expect(clients.api.find.mock.calls.join()).not.toContain("..");
  },
);

test.each([
  ["phoebe", revision(1, "deployed", byInstallStep), true],
  ["Flux", revision(2, "deployed", byFlux), false],
])(
  "lifecycle: managed is offered only without Flux: a revision by %s",
  async (_, deployed, offers) => {
    const clients = fakeClients([deployed]);
    const { lines } = await planFor(clients, { lifecycle: "bootstrap", version: "2.1.0" });
    expect(lines.join().includes("set lifecycle: managed")).toBe(offers);
  },
);

test("an edit of a bootstrap release only applies to a rebuild", async () => {
  const clients = fakeClients([revision(1, "deployed", byInstallStep)]);
  const { lines } = await planFor(clients, { lifecycle: "bootstrap", version: "2.1.0" });
  expect(lines.join()).toContain("2.0.0 → 2.1.0: only applies to a rebuild");
});

test.each([
  ["2.1.4", /^$/],
  ["2.3.0", /one minor version at a time.*newest 2\.1 version/],
])("the warnings for Cilium %s match %s", async (version, expected) => {
  expect((await planFor(upgrading([], []), { version })).warnings).toMatch(expected);
});

test("no value of a Secret is shown, wherever it appears", async () => {
  const clients = upgrading([secretWith("user:old-canary")], [secretWith("user:new-canary")], {
    login: "old-canary",
  });
  clients.api.request.mockRejectedValue(httpError(400, "denied new-canary"));
  const plan = await planFor(clients, { values: { login: "new-canary" } });
  expect(plan.lines).toContain("  login: (redacted) → (redacted)");
  expect(JSON.stringify(plan)).not.toContain("canary");
});

test.each([
  ["data", secretWith("canary")],
  ["stringData", object("v1", "Secret", "tls", { stringData: { a: "canary" } })],
])("Helm's error is shown without the values in a Secret's %s", async (_, secret) => {
  const clients = upgrading([], [secret]);
  clients.helm.dryRun.mockRejectedValue(new ProgramError("cannot use canary"));
  expect((await planFor(clients)).refusals).toContain("cannot use (redacted)");
});

test("a new object is tried in a dry run", async () => {
  const clients = upgrading([], [secretWith("a")]);
  await planFor(clients);
  expect(clients.api.request.mock.calls).toMatchObject([
    ["/api/v1/namespaces/system/secrets?dryRun=All", { method: "POST" }],
  ]);
});

test("a release that is not installed is in the plan", async () => {
  expect((await planFor(upgrading([], [], {}, []))).lines.join()).toContain("system/app");
});

test("a change that cannot be checked stays in the plan, with a warning", async () => {
  const clients = upgrading([], []);
  clients.helm.hasCrdFiles.mockRejectedValue(new ProgramError("helm timed out after 120 s"));
  const { lines, warnings } = await planFor(clients);
  expect(lines.join()).toContain("system/app");
  expect(warnings).toContain("could not be checked");
});

test("a claim with an immutable field is refused without the advice to delete it", async () => {
  const claimOf = (storageClassName: string) => ({ ...claim, spec: { storageClassName } });
  const clients = upgrading([claimOf("slow")], [claimOf("fast")]);
  clients.api.request.mockRejectedValue(new ApiError(422, "invalid", ["spec: is immutable"]));
  const { refusals } = await planFor(clients);
  expect(refusals).toContain("immutable");
  expect(refusals).not.toContain("kubectl delete");
});

describe("the check right before an upgrade", () => {
  test("refuses an error that the plan has left to earlier work", async () => {
    const clients = upgrading([], []);
    clients.helm.dryRun.mockRejectedValue(new ProgramError('no matches for kind "Widget"'));
    await expect(assertUpgradePasses(clients, declaredRelease(), [])).rejects.toThrow("Widget");
  });

  test("passes despite a warning", async () => {
    const skipsMinor = declaredRelease({ version: "2.3.0" });
    await expect(assertUpgradePasses(upgrading([], []), skipsMinor, [])).resolves.toBeDefined();
  });
});

test("the chart of a pull request cannot read the cluster", async () => {
  const clients = upgrading([claim], []);
  expect((await planFor(clients, {}, { mayReadCluster: false })).refusals).toContain("photos");
  expect(clients.helm.dryRun).not.toHaveBeenCalled();
});

test.each([
  [
    'Invalid value: {"matchLabels":{"a":"x: y"}}: field is immutable',
    "Invalid value: field is immutable",
  ],
  [
    'Invalid value: v1.LabelSelector{MatchLabels:map[string]string{"a":"x"}}: field is immutable',
    "Invalid value: field is immutable",
  ],
  [
    'Unsupported value: "a: \\"b": supported values: "TCP"',
    'Unsupported value: supported values: "TCP"',
  ],
  ["Invalid value: -1: must be positive", "Invalid value: must be positive"],
  ["Forbidden: spec is immutable\n- old\n+ new", "Forbidden: spec is immutable"],
])("the API server's reason %j is quoted without its value", (message, expected) => {
  const body = JSON.stringify({ details: { causes: [{ field: "spec", message }] } });
  expect(invalidFieldsIn(body)).toEqual([`spec: ${expected}`]);
});

describe("a new selector", () => {
  const immutable = new ApiError(422, "invalid", ["spec.selector: field is immutable"]);
  function failingWith(error: Error) {
    const clients = upgrading([deployment({ selector: "a" })], [deployment({ selector: "b" })]);
    clients.api.request.mockRejectedValue(error);
    return clients;
  }

  test("is refused with a way forward, whatever else the run does", async () => {
    const clients = failingWith(immutable);
    clients.api.request.mockImplementation((_, { method }) =>
      Promise.reject(method === "POST" ? httpError(409) : immutable),
    );
    const { refusals } = await planFor(clients, {}, { hasEarlierWork: true });
    expect(refusals).toMatch(
      /\[rejected-object].*spec.selector.*kubectl delete -n system deployment\/dns.*check\/rejected-object\/deployment\/system\/dns/,
    );
  });

  test("passes with the override", async () => {
    expect(
      (
        await planFor(
          failingWith(immutable),
          {},
          allowing("check/rejected-object/deployment/system/dns"),
        )
      ).refusals,
    ).toBe("");
  });

  test("passes if only the merge patch is rejected", async () => {
    const clients = failingWith(immutable);
    clients.api.request.mockRejectedValueOnce(immutable).mockResolvedValueOnce({});
    expect((await planFor(clients)).refusals).toBe("");
  });

  test.each([httpError(500, "failed calling webhook"), httpError(404, "no namespace")])(
    "is no refusal after %s",
    async (error) => {
      expect(await planFor(failingWith(error))).toMatchObject({
        refusals: "",
        warnings: expect.stringContaining("left out Deployment dns"),
      });
    },
  );
});

test.each([true, false])(
  "a rejected custom resource is refused unless its CRD may change (%s)",
  async (hasCrds) => {
    const clients = upgrading([widget({ size: 1 })], [widget({ size: 9 })]);
    clients.api.request.mockRejectedValue(httpError(422));
    clients.helm.hasCrdFiles.mockResolvedValue(hasCrds);
    expect((await planFor(clients)).refusals === "").toBe(hasCrds);
  },
);

test.each([
  ['no matches for kind "Widget"', false, true],
  ['no matches for kind "Widget"', true, false],
  ["values don't meet the specifications of the schema", true, true],
  ["another operation (install/upgrade/rollback) is in progress", false, false],
])(
  "Helm's error %s, with earlier work %s, refuses: %s",
  async (message, hasEarlierWork, refuses) => {
    const clients = upgrading([], [widget({})]);
    clients.helm.dryRun.mockRejectedValue(new ProgramError(message));
    const { refusals, warnings } = await planFor(clients, {}, { hasEarlierWork });
    expect([
      refusals.includes(`[helm-dry-run] system/app: Helm rejects it: ${message}`),
      warnings.includes(message),
    ]).toEqual([refuses, !refuses]);
  },
);

test("overriding Helm's dry run does not accept a chart whose deletions are unknown", async () => {
  const clients = upgrading([claim], []);
  clients.helm.dryRun.mockRejectedValue(new ProgramError("parse error"));
  clients.helm.renderChart.mockRejectedValue(new ProgramError("parse error"));
  const { refusals } = await planFor(clients, {}, allowing("check/helm-dry-run/system/app"));
  expect(refusals).toContain("[unrendered-chart]");
});

describe("a deletion", () => {
  test.each([
    ["check/deleted-data/customresourcedefinition/widgets.example.com", crd],
    ["check/deleted-data/persistentvolumeclaim/system/photos", claim],
    ["check/deleted-data/namespace/jobs", object("v1", "Namespace", "jobs")],
    ["check/deleted-data/widget/system/one", widget({})],
  ])("needs the override %s", async (override, deleted) => {
    const clients = upgrading([deleted], []);
    expect(
      (await planFor(clients, {}, allowing("check/helm-dry-run/system/app"))).refusals,
    ).toMatch(new RegExp(`^\\[deleted-data].*${override}`));
    const { refusals, lines } = await planFor(clients, {}, allowing(override));
    expect([refusals, lines.at(-1)]).toEqual([
      "",
      `  deletes ${deleted.kind} ${deleted.metadata.name}`,
    ]);
  });

  test.each([
    ["has no objects passes", async () => ({ items: [] }), false],
    ["cannot be listed is refused", () => Promise.reject(httpError(500)), true],
  ])("of a CRD that %s", async (_, list, isRefused) => {
    const clients = upgrading([crd], []);
    const get = clients.api.get.getMockImplementation() as (path: string) => Promise<object>;
    clients.api.get.mockImplementation((path) => (path.includes("/widgets?") ? list() : get(path)));
    expect((await planFor(clients)).refusals !== "").toBe(isRefused);
  });

  test("is not listed if Helm keeps the object", async () => {
    const metadata = { name: "photos", annotations: { "helm.sh/resource-policy": "keep" } };
    expect(JSON.stringify(await planFor(upgrading([{ ...claim, metadata }], [])))).not.toContain(
      "photos",
    );
  });

  test("is checked again right before the upgrade, which fails if that is not possible", async () => {
    const clients = upgrading([claim], []);
    await expect(assertUpgradePasses(clients, declaredRelease(), [])).rejects.toThrow("its data");
    for (const render of [clients.helm.dryRun, clients.helm.renderChart])
      render.mockRejectedValue(new ProgramError("helm timed out after 120 s"));
    await expect(assertUpgradePasses(clients, declaredRelease(), [])).rejects.toThrow(
      /^\[unrendered-chart].*timed out.*check\/unrendered-chart\/system\/app/,
    );
  });
});

describe("a revision that someone else has deployed", () => {
  function planAfter(options: Parameters<typeof revision>[2], ...allow: string[]) {
    const own = ["old", "new"].map((mode, index) =>
      revision(index + 1, "superseded", { ...byProvider, config: { mode } }),
    );
    const clients = fakeClients([...own, revision(3, "deployed", options)]);
    clients.helm.dryRun.mockResolvedValue("");
    return planFor(clients, { values: { mode: "new" } }, allowing(...allow));
  }

  test("blocks its release if it is a rollback", async () => {
    const { lines, warnings } = await planAfter({ config: { mode: "old" } });
    expect([lines, warnings]).toEqual([[], expect.stringMatching(/^\[manual-edit].*revision 3/)]);
  });

  test("is replaced with the override", async () => {
    const override = "check/manual-edit/system/app";
    const { lines, warnings } = await planAfter({ config: { mode: "old" } }, override);
    expect(lines).toContain('  mode: "old" → "new"');
    expect(warnings).toContain("changed outside of phoebe, in revision 3");
  });

  test("is left alone if it may have the only copy of a secret", async () => {
    const { lines, warnings } = await planAfter({ config: { mode: "new", login: "hunter2" } });
    expect([lines, warnings]).toEqual([
      [],
      expect.stringContaining("helm rollback -n system app 2"),
    ]);
  });

  test("is left alone if it is Flux's", async () => {
    expect((await planAfter({ ...byFlux, config: { mode: "old" } })).lines).toEqual([]);
  });
});

test.each([[null], [[]]])(
  "a default that is removed with %j is a change, which Helm renders",
  async (volumes) => {
    const clients = upgrading([claim], []);
    const values = { replicas: 2, volumes };
    expect((await planFor(clients, { values })).refusals).toContain("photos");
    expect(clients.helm.dryRun).toHaveBeenCalledWith(expect.objectContaining({ values }));
  },
);

test("the dry run reads numbers and booleans as Helm does", async () => {
  const clients = upgrading([deployment({})], []);
  const spec = "{mode: 0755, hostNetwork: yes, maximum: 9223372036854775807}";
  clients.helm.dryRun.mockResolvedValue(
    `{apiVersion: apps/v1, kind: Deployment, metadata: {name: dns}, spec: ${spec}}`,
  );
  await planFor(clients);
  expect(clients.api.request.mock.lastCall?.[1].body).toEqual({
    spec: { mode: 0o755, hostNetwork: true, maximum: 2 ** 63 },
  });
});

describe("after a failed revision", () => {
  const [good, bad] = [deployment({ template: { a: 1 } }), deployment({ template: { a: 2 } })];
  const config = { replicas: 3 };
  const deployed = revision(1, "deployed", { ...byProvider, config, manifest: yamlOf([good]) });
  const failed = revision(2, "failed", { ...byProvider, manifest: yamlOf([bad, claim]) });

  test("a claim of a failed installation is protected", async () => {
    const { refusals } = await planFor(upgrading([bad, claim], [good], {}, [failed]));
    expect(refusals).toContain("deletes PersistentVolumeClaim photos");
  });

  test("a claim that the rollback would delete is protected", async () => {
    const clients = upgrading([bad, claim], [good, claim], {}, [deployed, failed]);
    expect((await planFor(clients)).refusals).toContain("deletes PersistentVolumeClaim photos");
  });

  test("a revert shows what the rollback restarts", async () => {
    const { lines, refusals } = await planFor(upgrading([bad], [good], {}, [deployed, failed]));
    expect([lines, refusals]).toEqual([
      ["system/app   applied again: restarts Deployment dns"],
      "",
    ]);
  });
});

test("a rejected object of a built-in group is refused although the chart has CRDs", async () => {
  const policy = (spec: object) => object("networking.k8s.io/v1", "NetworkPolicy", "a", { spec });
  const clients = upgrading([policy({ port: 1 })], [policy({ port: -1 })]);
  clients.api.request.mockRejectedValue(httpError(422));
  clients.helm.hasCrdFiles.mockResolvedValue(true);
  expect((await planFor(clients)).refusals).toContain("rejects NetworkPolicy a");
});

test("YAML that only Helm accepts needs the override", async () => {
  const clients = upgrading([], []);
  clients.helm.dryRun.mockResolvedValue('data:\n  a: "x\n  y"');
  const override = "check/unrendered-chart/system/app";
  expect((await planFor(clients)).refusals).toContain(override);
  await expect(assertUpgradePasses(clients, declaredRelease(), [override])).resolves.toBeDefined();
});

describe("a release that was adopted from Helm", () => {
  const [before, after] = [[configMap({ a: "1" })], [configMap({ a: "2" })]];
  const values = { zone: "west" };
  const deployed = (number: number) =>
    revision(number, "deployed", {
      config: { zone: "canary", pin: 987654321 },
      manifest: yamlOf(before),
    });

  test.each([
    ["its first edit", []],
    ["the retry of its first edit", [revision(2, "failed", { ...byProvider, config: values })]],
  ])("gets a plan and a dry run for %s, without its old values", async (_, later) => {
    const clients = upgrading(before, after, {}, [deployed(1), ...later]);
    const { lines, warnings } = await planFor(clients, { values });
    expect(lines.join()).toMatch(/zone.*west/);
    expect(lines.join()).not.toMatch(/canary|987654321/);
    expect(clients.helm.dryRun).toHaveBeenCalled();
    expect(warnings).not.toMatch(/undeclared|outside/);
  });

  test("is left alone, with a warning, if someone has added values with Helm since", async () => {
    const history = [revision(1, "superseded", { config: values }), deployed(2)];
    const { lines, warnings } = await planFor(upgrading(before, after, {}, history), { values });
    expect(lines).toEqual([]);
    expect(warnings).toContain("may be secret: zone, pin.");
  });
});
