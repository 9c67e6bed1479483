import { describe, expect, test } from "vitest";
import { parse, stringify } from "yaml";
import type {
  KubernetesClient,
  RequestOptions,
} from "../../../../lib/clients/kubernetes/client.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { type HealthCheck, timeoutSecondsOf } from "../../../../lib/config/health-checks.ts";
import { readHealthChecks } from "../../../../lib/rollout/observe/health-checks.ts";
import { listDrivers } from "../../../../lib/rollout/observe/storage/drivers.ts";
import { findUncheckedDrivers } from "../../../../lib/rollout/validation/unchecked-storage.ts";
import { importTuppr } from "../../../../lib/setup/tuppr.ts";
import { flattenStrings } from "../../../../lib/util/lines.ts";
import { defaultSettings, project } from "../../../support/project.ts";
import { codeBlocks } from "../../docs/pages.ts";

const base = { apiVersion: "apps/v1", kind: "Deployment", expr: "true" };
const metadata = { namespace: "ns", name: "a" };

/** Evaluates a check against an API that has these objects of its kind. */
async function evaluate(check: Partial<HealthCheck>, objects: object[], namespaced = true) {
  const { kind } = { ...base, ...check };
  const items = objects.map((object) => ({ metadata, ...object }));
  const paths: string[] = [];
  const get = async (path: string) => {
    if (paths.push(decodeURIComponent(path)) > 1) return check.name ? items[0] : { items };
    const resources = ["things/status", "things"].map((name) => ({ name, kind, namespaced }));
    return kind === "Missing" ? undefined : { resources };
  };
  const request = async (path: string, options?: RequestOptions) =>
    options?.verbatim ? get(path) : flattenStrings(await get(path));
  const api = { request, find: request } as KubernetesClient;
  const [condition] = await readHealthChecks(api, [{ ...base, ...check }]);
  return { ...condition, path: paths.at(-1) };
}

test.each<[string, string, object[]]>([
  ["True", "status.ready == status.wanted", [{ status: { ready: 2, wanted: 2 } }]],
  ["False", "status.ready > 1", [{ status: { ready: 2 } }, { status: { ready: 1 } }]],
  ["True", "status.ready - 1 == 1 && status.load < 1", [{ status: { ready: 2, load: 0.5 } }]],
  ["True", "status.ceph.health in ['HEALTH_OK']", [{ status: { ceph: { health: "HEALTH_OK" } } }]],
  ["True", "!has(status.ready) && object.kind == 'Deployment'", [{}]],
  ["True", "object.data.constructor == 'x'", [{ data: { constructor: "x" } }]],
  ["True", "false", []],
  ["Unknown", "status.ready == 1", [{}]],
  ["Unknown", "status.ready", [{ status: { ready: "true" } }]],
])("a check is %s for %s", async (status, expr, objects) => {
  expect(await evaluate({ expr }, objects)).toMatchObject({ status });
});

const synchronizing = { conditions: [{ type: "Synchronizing", status: "True" }] };
const isIdle = "status.conditions.all(c, c.type != 'Synchronizing' || c.status == 'False')";

test.each<[string, string, object[]]>([
  ["WorkRunning", "status.phase != 'Running'", [{ phase: "Done" }, { phase: "Running" }]],
  ["WorkRunning", "object.status.phase == 'completed'", [{ phase: "started" }]],
  ["WorkRunning", "status.state in ['Completed', 'Failed']", [{ state: "New" }]],
  ["WorkRunning", isIdle, [synchronizing]],
  ["WorkRunning", "!has(status.active)", [{ active: 1 }]],
  ["WorkRunning", "status.readyToUse", [{ readyToUse: false }]],
  ["ExpressionFalse", "status.readyToUse", [{ readyToUse: false, error: { message: "full" } }]],
  ["ExpressionFalse", "status.phase == 'Completed'", [{ phase: "Running" }, { phase: "Failed" }]],
  ["ExpressionFalse", "status.phase != 'Running'", [{ phase: "Running" }, {}]],
  ["ExpressionFalse", "status.phase != 'Degraded'", [{ phase: "Degraded" }]],
  ["ExpressionFalse", "status.phase != 'Pending'", [{ phase: "Pending" }]],
  ["ExpressionFalse", "status.phase == 'Bound'", [{ phase: "Pending" }]],
  ["ExpressionFalse", "status.ready", [{ phase: "Running", ready: false }]],
  ["ExpressionFalse", `${isIdle} && status.last == 'ok'`, [{ ...synchronizing, last: "failed" }]],
])("a check has the reason %s for %s and %j", async (reason, expr, statuses) => {
  const objects = statuses.map((status) => ({ status }));
  expect(await evaluate({ expr }, objects)).toMatchObject({ status: "False", reason });
});

test.each<[string, Partial<HealthCheck>, string]>([
  ["Unknown", { kind: "Missing" }, "the cluster has no Missing in apps/v1"],
  ["Unknown", { name: "a", namespace: "ns" }, "a does not exist"],
  ["Unknown", { name: "a" }, "a needs a namespace"],
  ["False", { labelSelector: {} }, "no object matches its labelSelector"],
])("a check is %s without objects for %j", async (status, check, reason) => {
  const message = expect.stringContaining(reason);
  expect(await evaluate(check, [])).toMatchObject({ status, message });
});

test.each([{}, metadata])("the check %j sees the line breaks in its object", async (selection) => {
  const check = { ...selection, expr: "object.data.file == 'a\\nb'" };
  expect(await evaluate(check, [{ data: { file: "a\nb" } }])).toMatchObject({ status: "True" });
});

test("a check names an object on one line", async () => {
  const { message } = await evaluate({ expr: "false" }, [{ metadata: { name: "a\nb" } }]);
  expect(message).toContain("false for a b");
});

test("a check selects objects by namespace and labels", async () => {
  const labelSelector: HealthCheck["labelSelector"] = {
    matchLabels: { a: "1" },
    matchExpressions: [
      { key: "b", operator: "NotIn", values: ["2", "3"] },
      { key: "c", operator: "Exists" },
      { key: "d", operator: "DoesNotExist" },
    ],
  };
  expect((await evaluate({ namespace: "ns", labelSelector }, [])).path).toBe(
    "/apis/apps/v1/namespaces/ns/things?labelSelector=a=1,b notin (2,3),c,!d",
  );
});

test("the namespace is ignored for a kind that has none", async () => {
  const check = { apiVersion: "v1", namespace: "ns", name: "a" };
  expect((await evaluate(check, [{}], false)).path).toBe("/api/v1/things/a");
});

test("checks wait for the longest timeout, and at least ten minutes", () => {
  const secondsFor = (...timeouts: string[]) =>
    timeoutSecondsOf(timeouts.map((timeout) => ({ ...base, timeout })));
  expect([secondsFor("5m"), secondsFor("5m", "1h30m10s")]).toEqual([600, 5410]);
});

describe("the stack file", () => {
  test.each<[object, string]>([
    [{ kind: "Secret" }, "cannot read Secrets"],
    [{ name: "a", labelSelector: {} }, "exclude each other"],
    [{ name: "../secrets/a" }, "healthChecks[0].name"],
    [{ timeout: 30 }, "expected a duration"],
    [{ labelSelector: { matchExpressions: [{ key: "a", operator: "In" }] } }, "need values"],
  ])("refuses a check with %j", (fields, message) => {
    const healthChecks = [{ ...base, ...fields }];
    expect(() => parseCluster({ ...defaultSettings, healthChecks })).toThrow(message);
  });
});

describe("the guide's check", () => {
  const checks: HealthCheck[] = codeBlocks
    .filter(({ text }) => text.startsWith("phoebe:healthChecks:"))
    .flatMap(({ text }) => parse(text)["phoebe:healthChecks"]);
  const conditions = (statuses: Record<string, string>) => ({
    conditions: Object.entries(statuses).map(([type, status]) => ({ type, status })),
  });

  test.each<[string, string, object | undefined]>([
    ["ReplicationSource", "True", conditions({ Synchronizing: "False" })],
    ["ReplicationSource", "True", undefined],
    ["ReplicationSource", "False", conditions({ Synchronizing: "True" })],
    ["LinstorSatellite", "True", conditions({ Available: "True", Configured: "True" })],
    ["LinstorSatellite", "False", conditions({ Available: "False", Configured: "Unknown" })],
    ["LinstorSatellite", "False", conditions({ Available: "True", Configured: "False" })],
    ["LinstorSatellite", "Unknown", undefined],
    ["DiskPool", "True", { cr_state: "Created", pool_status: "Online" }],
    ["DiskPool", "False", { cr_state: "Created", pool_status: "Degraded" }],
    ["DiskPool", "False", { cr_state: "Creating", pool_status: null }],
  ])("of a %s is %s for %j", async (kind, expected, status) => {
    const check = checks.find((each) => each.kind === kind) ?? expect.unreachable();
    expect((await evaluate(check, [{ status }])).status).toBe(expected);
  });

  test("covers neither Piraeus nor Mayastor, whose rebuilds it cannot see", async () => {
    const sources = [
      { csi: { driver: "linstor.csi.linbit.com" } },
      { csi: { driver: "io.openebs.csi-mayastor" } },
      { csi: { driver: "rook-ceph.rbd.csi.ceph.com" } },
      { hostPath: {} },
      { iscsi: {} },
    ];
    const items = sources.map((source) => ({ spec: { accessModes: [], capacity: {}, ...source } }));
    const api = { get: async () => ({ items }) } as unknown as KubernetesClient;
    const description = "linstor.csi.linbit.com io.openebs.csi-mayastor";
    const named = checks
      .filter(({ kind }) => kind !== "ReplicationSource")
      .map((check) => ({ ...check, description }));
    expect(findUncheckedDrivers(await listDrivers(api), named)).toEqual([
      { driver: "linstor.csi.linbit.com", volumes: 1 },
      { driver: "io.openebs.csi-mayastor", volumes: 1 },
      { driver: "iscsi", volumes: 1 },
    ]);
  });
});

test("import proposes the tuppr checks of its cluster, and says which it leaves out", async () => {
  const upgrade = (kind: string, ...healthChecks: object[]) =>
    stringify({ apiVersion: "tuppr.home-operations.com/v1alpha1", kind, spec: { healthChecks } });
  const root = project({
    "kubernetes/home/talos.yaml": upgrade("TalosUpgrade", base, { ...base, expr: "1 +" }),
    "kubernetes/home/kubernetes.yaml": upgrade("KubernetesUpgrade", base),
    "kubernetes/other/talos.yaml": upgrade("TalosUpgrade", { ...base, kind: "DaemonSet" }),
  });
  const { settings, notes } = await importTuppr(root, "home");
  expect(settings).toEqual({ healthChecks: [base] });
  expect(notes.map(({ path }) => path)).toEqual([
    "phoebe:healthChecks",
    "kubernetes/home/talos.yaml",
  ]);
});
