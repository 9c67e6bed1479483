/** When the plan advises deleting objects, so that Helm can create them again. */
import { describe, expect, test } from "vitest";
import { ProgramError } from "../../../lib/clients/process.ts";
import type { KubernetesObject, Release } from "../../../lib/config/apps/types.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { planReleases } from "../../../lib/releases/plan.ts";
import { formatFinding } from "../../../lib/rollout/format/plan.ts";
import { prevents } from "../../../lib/rollout/model/finding.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import { byProvider, declaredRelease, fakeClients, httpError, revision } from "./fixtures.ts";

const object = (kind: string, name: string, spec = {}, metadata = {}) => ({
  apiVersion: "v1",
  kind,
  metadata: { name, namespace: "system", ...metadata },
  spec,
});
const yamlOf = (objects: readonly object[]) =>
  objects.map((each) => JSON.stringify(each)).join("\n---\n");
const ownedBy = (name: string) => ({
  labels: { "app.kubernetes.io/managed-by": "Helm" },
  annotations: { "meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": "system" },
});
const [oldAgent, agent] = [
  object("DaemonSet", "agent", { selector: "a" }),
  object("DaemonSet", "agent", { selector: "b" }),
];
const account = object("ServiceAccount", "agent");
const claim = object("PersistentVolumeClaim", "logs");

/** An API server that rejects a new selector, the node port 30053, and a spec with `invalid`. */
function cluster(
  live: KubernetesObject[],
  rendered: KubernetesObject[],
  history: ReturnType<typeof revision>[] = [],
  answers = {},
) {
  const pathOf = ({ kind, metadata }: KubernetesObject) =>
    `/api/v1/${kind}/${encodeURIComponent(metadata.name)}`;
  const clients = fakeClients(history, {
    "/version": {},
    "/apis": { groups: [] },
    "/api/v1": { resources: [...live, ...rendered].map(({ kind }) => ({ name: kind, kind })) },
    "/api/v1/services": { items: live.filter(({ kind }) => kind === "Service") },
    ...Object.fromEntries(live.map((each) => [pathOf(each), each])),
    ...answers,
  });
  clients.api.request.mockImplementation(async (_, { method, body }) => {
    if (method !== "POST" && body.spec.selector)
      throw new ApiError(422, "", ["spec.selector: field is immutable"]);
    if (body.spec.invalid) throw httpError(body.spec.invalid, "denied canary");
    if (body.spec.ports?.[0].nodePort === 30053) throw httpError(422, "already allocated");
    if (method === "POST" && live.map(pathOf).includes(pathOf(body))) throw httpError(409);
  });
  clients.helm.dryRun.mockResolvedValue(yamlOf(rendered));
  clients.helm.renderChart.mockResolvedValue(yamlOf(rendered));
  return clients;
}

async function refusalsOf(
  clients: ReturnType<typeof cluster>,
  declared: Partial<Release>[] = [{}],
  mayReadCluster = true,
) {
  const releases = declared.map((each) =>
    declaredRelease({ version: "2.0.0", values: { edited: true }, ...each }),
  );
  const stack = { clusterName: "home", releases, manifests: [] };
  const options = { allow: [], allowedForRun: [], hasEarlierWork: false, mayReadCluster };
  const { findings } = await planReleases(
    clients,
    stack,
    await observeApps(clients.api, stack),
    options,
  );
  return findings.filter(prevents).map(formatFinding).join("\n");
}

function expectNoDeletion(refusals: string, reason: string) {
  expect(refusals).not.toContain("kubectl delete");
  expect(refusals.split("Do not delete anything yet")[1]).toContain(reason);
}

describe("a new release whose objects already exist", () => {
  function installing(live: KubernetesObject[], rendered = live) {
    const clients = cluster([oldAgent, ...live], [agent, ...rendered]);
    clients.helm.dryRun.mockRejectedValue(new ProgramError("invalid ownership metadata"));
    return clients;
  }
  const service = (name: string) => object("Service", name, { clusterIP: "192.0.2.53" });
  const onNodePort = object("Service", "in", { ports: [{ nodePort: 30053 }] });

  test("gets one refusal with one command, and no override", async () => {
    const refusals = await refusalsOf(installing([account, service("dns"), onNodePort]));
    expect(refusals).toMatch(/^\[existing-objects].*DaemonSet agent, ServiceAccount agent.*$/);
    expect(refusals).toContain(
      "(kubectl delete -n system daemonset/agent serviceaccount/agent service/dns service/in)",
    );
    expect(refusals).not.toContain("PHOEBE_ALLOW");
  });

  test("deletes each object in its own namespace", async () => {
    expect(
      await refusalsOf(installing([object("Role", "read", {}, { namespace: "web" })])),
    ).toContain("daemonset/agent && kubectl delete -n web role/read)");
  });

  test("leaves out an object that Helm takes over", async () => {
    const handedOver = object(claim.kind, "logs", {}, ownedBy("app"));
    expect(await refusalsOf(installing([handedOver], [claim]))).toContain(
      "system daemonset/agent)",
    );
  });

  test.each([
    ["the cluster's DNS", { name: "coredns" }],
    ["the pod network", { cni: true }],
  ])("says that the deletion costs %s", async (cost, declared) => {
    expect(await refusalsOf(installing([]), [declared])).toContain(cost);
  });

  test.each([
    ["may hold data", claim],
    ["belongs to the release system/old", object("Role", "a", {}, ownedBy("old"))],
    [
      "belongs to Flux",
      object("Role", "a", {}, { labels: { "kustomize.toolkit.fluxcd.io/name": "a" } }),
    ],
    ["belongs to a controller", object("Role", "a", {}, { ownerReferences: [{}] })],
    ["is not safe in a shell", object("Role", "$(reboot)")],
  ])("advises no deletion if one object %s", async (reason, live) => {
    expectNoDeletion(await refusalsOf(installing([live])), reason);
  });

  test("advises no deletion if a remaining Service has the address", async () => {
    expectNoDeletion(
      await refusalsOf(installing([service("old")], [service("new")])),
      "Service new needs the address of Service old",
    );
  });

  test("advises no deletion if an object's owner cannot be read", async () => {
    const clients = installing([account]);
    const find = clients.api.find.getMockImplementation();
    clients.api.find.mockImplementation(async (path) =>
      path.includes("ServiceAccount") ? Promise.reject(httpError(500)) : find?.(path),
    );
    expectNoDeletion(await refusalsOf(clients), "has not passed");
  });
});

describe("an upgrade that changes an immutable field", () => {
  const deployed = (...objects: object[]) =>
    revision(1, "deployed", { ...byProvider, manifest: yamlOf(objects) });
  const upgrading = (live = [oldAgent], rendered: KubernetesObject[] = [agent], answers = {}) =>
    cluster(live, rendered, [deployed(...live)], answers);

  test("gets one command for all objects", async () => {
    const clients = upgrading(
      [oldAgent, object("Job", "init")],
      [agent, object("Job", "init", agent.spec)],
    );
    expect((await refusalsOf(clients)).match(/kubectl delete[^)]*/g)).toEqual([
      "kubectl delete -n system daemonset/agent job/init",
    ]);
  });

  test.each([422, 500])("advises no deletion if the creation gets HTTP %d", async (invalid) => {
    const secret = { ...object("Secret", "login"), stringData: { password: "canary" } };
    const clients = upgrading([oldAgent], [{ ...agent, spec: { ...agent.spec, invalid } }, secret]);
    expectNoDeletion(await refusalsOf(clients), "DaemonSet agent again (denied (redacted))");
  });

  test.each([422, 500])("advises no deletion if another object gets HTTP %d", async (invalid) => {
    const clients = upgrading([oldAgent], [agent, object("Role", "a", { invalid })]);
    expectNoDeletion(await refusalsOf(clients), "has not passed");
  });

  test("advises no deletion if Helm's dry run gets no answer", async () => {
    const clients = upgrading();
    clients.helm.dryRun.mockRejectedValue(new ProgramError("i/o timeout"));
    expectNoDeletion(await refusalsOf(clients), "has not passed");
  });

  test("advises no deletion if the upgrade is also refused for deleting data", async () => {
    expectNoDeletion(await refusalsOf(upgrading([oldAgent, claim])), "another refusal");
  });

  test("advises no deletion if the upgrade is also refused for the pod network", async () => {
    const values = { ipam: { mode: "kubernetes" } };
    expectNoDeletion(await refusalsOf(upgrading(), [{ values }]), "another refusal");
  });

  test("advises no deletion if a later release is refused", async () => {
    const clients = upgrading();
    clients.helm.dryRun
      .mockResolvedValueOnce(yamlOf([agent]))
      .mockResolvedValueOnce(yamlOf([object("DaemonSet", "b", { invalid: 422 })]));
    expectNoDeletion(await refusalsOf(clients, [{}, { namespace: "web" }]), "another refusal");
  });

  test("advises no deletion in a pull request", async () => {
    expectNoDeletion(await refusalsOf(upgrading(), [{}], false), "pulumi preview");
  });

  test("advises no deletion if the chart's CRDs would be refused", async () => {
    const crdWith = (properties: object) =>
      object("CustomResourceDefinition", "taps.a.org", {
        group: "a.org",
        names: { plural: "taps" },
        versions: [{ name: "v1", served: true, schema: { openAPIV3Schema: { properties } } }],
      });
    const clients = upgrading([oldAgent], [agent], {
      "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/taps.a.org": crdWith({ spec: {} }),
      "/apis/a.org/v1/taps": { items: [object("Tap", "one")] },
    });
    clients.helm.hasCrdFiles.mockResolvedValue(true);
    clients.helm.renderChart.mockResolvedValue(`# Source: a/crds/a.yaml\n${yamlOf([crdWith({})])}`);
    expectNoDeletion(await refusalsOf(clients), "taps.a.org: .spec");
  });

  const afterFailureOf = (live: KubernetesObject, rendered: KubernetesObject) =>
    cluster(
      [live],
      [rendered],
      [deployed(oldAgent), revision(2, "failed", { ...byProvider, manifest: yamlOf([live]) })],
    );

  test("advises no deletion if a rollback would restore the old object", async () => {
    expectNoDeletion(await refusalsOf(afterFailureOf(oldAgent, agent)), "last upgrade has failed");
  });

  test("advises the deletion that the undo of a failed upgrade needs", async () => {
    expect(await refusalsOf(afterFailureOf(agent, oldAgent))).toContain("kubectl delete");
  });
});
