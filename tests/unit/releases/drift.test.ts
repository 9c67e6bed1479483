/** Manual edits of a managed release's objects, from the observation to the plan. */
import { describe, expect, test } from "vitest";
import type { Release } from "../../../lib/config/apps/types.ts";
import { describeRevision, type RepairScope } from "../../../lib/releases/drift-repair.ts";
import { listEdited, observeApps } from "../../../lib/releases/observe.ts";
import { assertUpgradePasses, planReleases } from "../../../lib/releases/plan.ts";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import { formatReleases } from "../../../lib/rollout/format/releases.ts";
import {
  byFlux,
  byProvider,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
} from "./fixtures.ts";

const [before, upgraded, after] = ["01", "02", "03"].map((day) => `2026-01-${day}T00:00:00Z`);
const object = (apiVersion: string, kind: string, fields = {}) => ({
  apiVersion,
  kind,
  metadata: { name: "dns" },
  ...fields,
});
type Manifest = ReturnType<typeof object>;
const workload = (container: object = {}, spec: object = {}, kind = "Deployment") => {
  const containers = [{ name: "main", image: "dns:1", args: ["-a"], ...container }];
  return object("apps/v1", kind, {
    spec: { replicas: 2, template: { spec: { containers } }, ...spec },
  });
};
const settings = (data: object) => object("v1", "ConfigMap", { data });

/** Nests keys in the format of `managedFields`. */
const fieldsAt = (...keys: string[]): object =>
  keys.reduceRight((inner, key) => ({ [/^k:/.test(key) ? key : `f:${key}`]: inner }), {});
const inContainer = (...keys: string[]) =>
  fieldsAt("spec", "template", "spec", "containers", 'k:{"name":"main"}', ...keys);
const by = (manager: string, fieldsV1: object, time = after) => ({ manager, fieldsV1, time });
const scaledBy = (manager: string) => ({
  manager,
  subresource: "scale",
  fieldsV1: fieldsAt("spec", "replicas"),
});
const owned = (live: Manifest, ...entries: object[]) => {
  const helm = by(byProvider.manager, { ...fieldsAt("data"), ...inContainer("name") }, before);
  return { ...live, metadata: { ...live.metadata, managedFields: [helm, ...entries] } };
};
const newImage = owned(workload({ image: "hunter2" }), by("kubectl-set", inContainer("image")));

/** A cluster whose revision has the objects `stored`. A dry run returns the patch's body. */
function cluster(stored: Manifest[], live: Manifest[], options = {}, others: object = {}) {
  const manifest = stored.map((each) => JSON.stringify(each)).join("\n---\n");
  const deployed = revision(4, "deployed", { ...byProvider, manifest, ...options });
  Object.assign(deployed.metadata.managedFields[0] ?? {}, { time: upgraded });
  const baseOf = ({ apiVersion }: Manifest) =>
    apiVersion === "v1" ? "/api/v1" : `/apis/${apiVersion}`;
  const resources = stored.map(({ kind }) => ({ kind, name: kind }));
  const clients = fakeClients([deployed], {
    "/version": {},
    "/apis": { groups: [] },
    ...Object.fromEntries(stored.map((each) => [baseOf(each), { resources }])),
    ...Object.fromEntries(live.map((each) => [`${baseOf(each)}/${each.kind}/dns`, each])),
    ...others,
  });
  clients.api.request.mockImplementation(async (_path, { body }) => body);
  clients.helm.dryRun.mockResolvedValue(manifest);
  return clients;
}

async function planFor(
  clients: ReturnType<typeof cluster>,
  scope: Partial<RepairScope> = {},
  declared: Partial<Release> = {},
) {
  const releases = [declaredRelease({ version: "2.0.0", ...declared })];
  const stack = { clusterName: "home", releases, manifests: [] };
  const apps = await observeApps(clients.api, stack, {
    isUnfinished: false,
    confirmed: [],
    allow: ["check/manual-edit/system/app"],
    allowedForRun: [],
    ...scope,
  });
  const options = { allow: [], allowedForRun: [], hasEarlierWork: false, mayReadCluster: true };
  const { changes } = await planReleases(clients, stack, apps, options);
  const observed = apps.releases.get("system/app");
  const { replaces, restores } = observed?.lifecycle === "managed" ? observed : {};
  return {
    upgrade: replaces && describeRevision(replaces, restores),
    lines: formatReleases(changes),
    edited: listEdited(apps),
    warnings: [...apps.warnings, ...apps.refusals.map(formatFinding)].join("\n"),
    isHeld: observed?.lifecycle === "managed" ? observed.isHeld : undefined,
  };
}
const nothing = { upgrade: undefined, lines: [], edited: [], warnings: "" };
const onlyShown = (text: RegExp) => ({ ...nothing, warnings: expect.stringMatching(text) });

describe("with the override, an upgrade puts back", () => {
  test("an edited field, whose path is shown without its value", async () => {
    const clients = cluster([workload()], [newImage]);
    const plan = await planFor(clients);
    expect(plan).toEqual({
      upgrade: "Replaces revision 4",
      lines: ["system/app   applied again: restarts Deployment dns"],
      edited: ["system/app"],
      warnings: expect.stringContaining(
        "Deployment dns was edited by hand (spec.template.spec.containers[main].image)",
      ),
    });
    expect(JSON.stringify(plan)).not.toContain("hunter2");
    expect(clients.api.request.mock.calls.map(([path]) => path)).toEqual([
      "/apis/apps/v1/Deployment/dns?dryRun=All",
    ]);
  });

  test.each([
    [
      "a list that is owned as a whole",
      workload(),
      owned(workload({ args: ["-a", "-b"] }), by("kubectl-edit", inContainer("args"))),
      "containers[main].args)",
    ],
    [
      "the only key of a ConfigMap",
      settings({ a: "1" }),
      owned(settings({ a: "2" }), by("k9s", fieldsAt("data", "a"))),
      "(data.a)",
    ],
    ["a removed key", settings({ a: "1", b: "1" }), owned(settings({ a: "1" })), "(data.b)"],
    [
      "kubectl scale",
      workload(),
      owned(workload({}, { replicas: 1 }), scaledBy("kubectl")),
      "(spec.replicas)",
    ],
    [
      "kubectl scale to zero, after which the field has no manager",
      workload(),
      owned(workload({}, { replicas: 0 })),
      "(spec.replicas)",
    ],
  ])("%s", async (_, stored, live, path) => {
    const { upgrade, warnings } = await planFor(cluster([stored], [live]));
    expect(upgrade).toBeDefined();
    expect(warnings).toContain(path);
  });

  const portsOf = (key: string) => ["UDP", "TCP"].map((protocol) => ({ [key]: 53, protocol }));
  const service = (type: string) =>
    object("v1", "Service", { spec: { type, ports: portsOf("port") } });
  test.each([
    [
      "container",
      workload({ ports: portsOf("containerPort") }),
      owned(
        workload({ ports: portsOf("containerPort"), image: "b" }),
        by("kubectl-set", inContainer("image")),
      ),
    ],
    [
      "Service",
      service("ClusterIP"),
      owned(service("NodePort"), by("kubectl-edit", fieldsAt("spec", "type"))),
    ],
  ])("an edit of a %s that has one port number twice", async (_, stored, live) => {
    const clients = cluster([stored], [live]);
    clients.api.request.mockImplementation(async (_path, { body }) => {
      if (JSON.stringify(body).includes('"ports"')) throw httpError(422, "Duplicate value");
      return body;
    });
    expect((await planFor(clients)).upgrade).toBeDefined();
  });

  test("a deleted object, but not twice in a row, because a controller may delete it", async () => {
    const stored = [settings({ a: "1" })];
    const { upgrade: description, lines } = await planFor(cluster(stored, []));
    expect(lines).toContain("  creates ConfigMap dns");
    expect(
      await planFor(
        cluster(
          stored,
          stored.map((each) => owned(each)),
          { description },
        ),
      ),
    ).toEqual(nothing);
    expect(await planFor(cluster(stored, [], { description }))).toEqual(
      onlyShown(/ConfigMap dns was deleted.*helm rollback -n system app 4/),
    );
  });
});

describe("no drift is", () => {
  const limits = (cpu: unknown) => workload({ resources: { limits: { cpu } } });
  const hook = (caBundle: string) =>
    object("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", { caBundle });
  const secret = (a: string) => object("v1", "Secret", { data: { a } });
  const restarted = (at: string) =>
    workload(
      {},
      { template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": at } } } },
    );

  test.each([
    ["an untouched object", workload(), owned(workload())],
    [
      "an omitted empty value",
      workload({ tty: false, env: [], a: { b: null } }),
      owned(workload()),
    ],
    [
      "a normalized quantity",
      limits(0.5),
      owned(limits("500m"), by("helm", inContainer("resources", "limits", "cpu"))),
    ],
    [
      "an autoscaler's count",
      workload(),
      owned(workload({}, { replicas: 9 }), scaledBy("kube-controller-manager")),
    ],
    [
      "a controller's field",
      workload(),
      owned(workload({ image: "b" }), by("keel", inContainer("image"))),
    ],
    [
      "a controller's removal",
      settings({ a: "1" }),
      owned(settings({ b: "1" }), by("operator", fieldsAt("data", "b"))),
    ],
    [
      "a hook's edit",
      workload(),
      owned(workload({ image: "b" }), by("kubectl-set", inContainer("image"), upgraded)),
    ],
    [
      "an added field",
      workload(),
      owned(workload({ tty: true }), by("kubectl-edit", inContainer("tty"))),
    ],
    ["a caBundle", hook("a"), owned(hook("b"), by("kubectl-patch", fieldsAt("caBundle")))],
    ["a Secret's data", secret("a"), owned(secret("b"), by("kubectl-edit", fieldsAt("data", "a")))],
    [
      "a restart",
      restarted("a"),
      owned(restarted("b"), by("kubectl-rollout", fieldsAt("spec", "template"))),
    ],
    ["a Job that was cleaned up", object("batch/v1", "Job"), undefined],
  ])("%s, which needs no dry run", async (_, stored, live) => {
    const clients = cluster([stored], live ? [live] : []);
    expect(await planFor(clients)).toEqual(nothing);
    expect(clients.api.request).not.toHaveBeenCalled();
  });

  test.each([
    [
      "another spelling by hand",
      limits(0.5),
      owned(limits("500m"), by("kubectl-edit", inContainer("resources"))),
    ],
    ["a field that the API server or a webhook drops", limits(1), owned(workload())],
  ])("%s, which the dry run leaves as it is", async (_, stored, live) => {
    const clients = cluster([stored], [live]);
    clients.api.request.mockResolvedValue(live);
    expect(await planFor(clients)).toEqual(nothing);
  });

  test.each([
    ["kubectl scale", owned(workload({}, { replicas: 9 }), scaledBy("kubectl"))],
    ["a count of zero", owned(workload({}, { replicas: 0 }))],
  ])("%s under an autoscaler", async (_, live) => {
    const items = [{ spec: { scaleTargetRef: { kind: "Deployment", name: "dns" } } }];
    const list = { "/apis/autoscaling/v2/namespaces/system/horizontalpodautoscalers": { items } };
    expect(await planFor(cluster([workload()], [live], {}, list))).toEqual(nothing);
  });

  test("an edit of a release that Flux has deployed", async () => {
    expect((await planFor(cluster([workload()], [newImage], byFlux))).upgrade).toBeUndefined();
  });
});

describe("drift is only shown", () => {
  test.each([
    ["during a halt", { isUnfinished: true }, /is unfinished.*helm rollback -n system app 4/],
    ["if the preview lacked it", { confirmed: [{ releases: ["system/app"] }, {}] }, /did not show/],
  ])("%s", async (_, scope, text) => {
    expect(await planFor(cluster([workload()], [newImage]), scope)).toEqual(onlyShown(text));
  });

  test("in a custom resource, which Helm does not put back", async () => {
    const widget = (size: number) => object("example.com/v1", "Widget", { spec: { size } });
    const live = owned(widget(2), by("kubectl-edit", fieldsAt("spec", "size"), before));
    expect(await planFor(cluster([widget(1)], [live]))).toEqual(
      onlyShown(/\(spec.size\). Helm does not/),
    );
  });

  test("if the API server rejects the repair, as that of an enlarged volume", async () => {
    const clients = cluster([workload()], [newImage]);
    clients.api.request.mockRejectedValue(httpError(422, "hunter2"));
    const plan = await planFor(clients);
    expect(plan).toEqual(onlyShown(/an upgrade would fail/));
    expect(plan.warnings).not.toContain("hunter2");
  });

  test.each(["Secret", "PersistentVolumeClaim"])("beside a deleted %s", async (kind) => {
    const plan = await planFor(cluster([workload(), object("v1", kind)], [newImage]));
    expect(plan).toEqual(onlyShown(/may involve data/));
  });

  test("if a StatefulSet would lose a replica", async () => {
    const live = owned(workload({}, { replicas: 3 }, "StatefulSet"), scaledBy("kubectl"));
    const plan = await planFor(cluster([workload({}, {}, "StatefulSet")], [live]));
    expect(plan).toEqual(onlyShown(/may involve data/));
  });

  test("if another object cannot be read", async () => {
    const clients = cluster([workload(), settings({})], [newImage]);
    const find = clients.api.find.getMockImplementation();
    clients.api.find.mockImplementation(async (path, options) =>
      path.includes("ConfigMap") ? Promise.reject(httpError(503)) : find?.(path, options),
    );
    expect(await planFor(clients)).toEqual(
      onlyShown(/cannot check ConfigMap dns.*\n.*edited by hand/),
    );
  });
});

test("an update puts back what its preview has shown", async () => {
  const confirmed = [{ releases: ["system/app"] }];
  expect((await planFor(cluster([workload()], [newImage]), { confirmed })).upgrade).toBeDefined();
});

describe("without the override", () => {
  const blocked = {
    ...nothing,
    isHeld: true,
    warnings: expect.stringMatching(
      /^\[manual-edit].*paused: true.*check\/manual-edit\/system\/app/s,
    ),
  };
  const values = { values: { a: 1 } };
  const rendering = (...objects: Manifest[]) => ({ allow: [], render: async () => objects });

  test.each([
    ["an edited field", [newImage]],
    ["a deleted object", []],
  ])("%s stays, and blocks its release", async (_, live) => {
    expect(await planFor(cluster([workload()], live), { allow: [] })).toEqual(blocked);
    const plan = await planFor(cluster([workload()], live), rendering(workload()), values);
    expect(plan).toEqual(blocked);
  });

  test("an upgrade whose chart cannot be rendered is blocked", async () => {
    const scope = { allow: [], render: async () => undefined };
    expect(await planFor(cluster([workload()], [newImage]), scope, values)).toEqual(blocked);
  });

  test.each([
    ["has the manual edit too", [newImage]],
    ["changes an object that was deleted for that", []],
  ])("an upgrade goes ahead if it %s", async (_, live) => {
    const scope = rendering(workload({ image: "hunter2" }));
    const { upgrade, warnings } = await planFor(cluster([workload()], live), scope, values);
    expect([upgrade, warnings]).toEqual([expect.any(String), ""]);
  });

  test("the fix of a release that has halted the rollout goes ahead", async () => {
    const scope = { ...rendering(workload()), isUnfinished: true };
    const plan = (changed: string[]) =>
      planFor(cluster([workload()], [newImage]), { ...scope, changed }, values);
    expect((await plan(["system/app"])).lines[0]).toContain("values: restarts Deployment dns");
    expect(await plan(["system/other"])).toEqual(blocked);
  });

  test("an edit since the plan stops the upgrade", async () => {
    const release = declaredRelease({ version: "2.0.0", ...values });
    await expect(
      assertUpgradePasses(cluster([workload()], [newImage]), release, []),
    ).rejects.toThrow("[manual-edit]");
  });
});

test("a paused release keeps a manual edit, and gets no edit of its files", async () => {
  const declared = { paused: true, values: { a: 1 } };
  expect(await planFor(cluster([workload()], [newImage]), {}, declared)).toEqual({
    ...onlyShown(/^system\/app: is paused/),
    isHeld: true,
  });
});

test("a manifest that only Helm can parse blocks nothing", async () => {
  const clients = cluster([], [], { manifest: 'data:\n  a: "x\n  y"' });
  expect(await planFor(clients)).toEqual(onlyShown(/cannot check its objects/));
});

test("a CRD is looked for, although its schema is not parsed", async () => {
  const crd = object("apiextensions.k8s.io/v1", "CustomResourceDefinition");
  const manifest =
    `---\n# Source: a/templates/a.yaml\napiVersion: ${crd.apiVersion}\nkind: ${crd.kind}\n` +
    `spec:\n  a: [\n\nmetadata:\n  name: dns\n---\n${JSON.stringify(workload())}`;
  expect(await planFor(cluster([crd, workload()], [], { manifest }))).toEqual(
    onlyShown(/CustomResourceDefinition dns was deleted; Deployment dns was deleted/),
  );
});
