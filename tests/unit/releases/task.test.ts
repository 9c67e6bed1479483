/**
 * Pulumi installs and upgrades a "managed" Helm release. phoebe installs a "bootstrap" release
 * once, and Flux then owns it. The `by…` fixtures set who wrote a Helm revision: Flux, phoebe's
 * install step or Pulumi's Kubernetes provider.
 */
import { describe, expect, test } from "vitest";
import { ProgramError } from "../../../lib/clients/process.ts";
import { prepareManagedRelease } from "../../../lib/releases/releases.ts";
import { runAppTask } from "../../../lib/releases/task.ts";
import {
  byFlux,
  byInstallStep,
  byProvider,
  chart,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
  secret,
} from "./fixtures.ts";

const release = { namespace: "system", name: "app", chart: "a.tgz", values: {}, timeoutSeconds: 9 };
const deletionOf = (number: number) => [
  `/api/v1/namespaces/system/secrets/app.v${number}`,
  { method: "DELETE", body: { preconditions: { uid: "uid", resourceVersion: "7" } } },
];

describe("a bootstrap release", () => {
  const task = { kind: "release", release: { ...release, chart: declaredRelease() } } as const;

  test.each([
    [true, true],
    [false, undefined],
  ])("with cni: %s is installed with skipWait: %s", async (cni, skipWait) => {
    const clients = fakeClients([]);
    await runAppTask(clients, { ...task, release: { ...task.release, cni } });
    expect(clients.helm.install.mock.calls[0]?.[0].options?.skipWait).toBe(skipWait);
  });

  test.each([
    ["is edited before any node has become Ready", { a: 2 }, undefined, byInstallStep, 1],
    ["is unchanged", { a: 1 }, undefined, byInstallStep, 0],
    ["is edited after a node has become Ready", { a: 2 }, "1", byInstallStep, 0],
    ["someone else has installed", { a: 2 }, undefined, {}, 0],
  ])("that is the CNI, and %s", async (_, values, generation, author, installs) => {
    const record = { metadata: { name: "phoebe-node-c1" }, data: { format: "1", generation } };
    const clients = fakeClients([revision(1, "deployed", { ...author, config: { a: 1 } })], {
      "/api/v1/nodes": { items: [{ metadata: { name: "c1", uid: "c1" } }] },
      "/api/v1/namespaces/kube-system/configmaps?labelSelector=phoebe.dev/node-record": {
        items: generation ? [record] : [],
      },
    });
    const chart = declaredRelease({ version: "2.0.0" });
    await runAppTask(clients, { ...task, release: { ...release, chart, values, cni: true } });
    expect(clients.helm.install).toHaveBeenCalledTimes(installs);
  });

  test("has its Helm Secret moved to Flux's storageNamespace", async () => {
    const revisions: ReturnType<typeof revision>[] = [];
    const clients = fakeClients(revisions);
    clients.helm.install.mockImplementation(() => revisions.push(revision(1, "deployed")));
    await runAppTask(clients, { ...task, release: { ...task.release, storageNamespace: "flux" } });
    expect(clients.api.request.mock.calls).toMatchObject([
      ["/api/v1/namespaces/flux/secrets", { method: "POST", body: { data: revisions[0]?.data } }],
      deletionOf(1),
    ]);
  });

  test("keeps its Helm Secret if the copy in Flux's storageNamespace is refused", async () => {
    const revisions: ReturnType<typeof revision>[] = [];
    const clients = fakeClients(revisions);
    clients.helm.install.mockImplementation(() => revisions.push(revision(1, "deployed")));
    clients.api.request.mockRejectedValueOnce(httpError(422));
    const stored = { ...task.release, storageNamespace: "flux" };
    await expect(runAppTask(clients, { ...task, release: stored })).rejects.toThrow("refused");
    expect(clients.api.request.mock.calls).not.toContainEqual(deletionOf(1));
  });

  test("is installed if it is absent, even if another namespace has the same name", async () => {
    const clients = fakeClients([revision(1, "deployed", { storedIn: "b", namespace: "b" })]);
    await runAppTask(clients, task);
    expect(clients.helm.install.mock.calls).toEqual([[{ ...release, ...byInstallStep }]]);
    expect(clients.api.request).not.toHaveBeenCalled();
  });

  test.each([
    ["failed", revision(1, "failed", byInstallStep)],
    ["was killed", revision(1, "pending-install", byInstallStep)],
    ["by Pulumi's provider failed", revision(1, "failed", byProvider)],
  ])("is installed again if its install %s", async (_, first) => {
    const clients = fakeClients([first]);
    await runAppTask(clients, task);
    expect(clients.api.request.mock.calls).toEqual([deletionOf(1)]);
    expect(clients.helm.install).toHaveBeenCalledOnce();
  });

  test.each([
    ["it is deployed", [revision(1, "deployed", byInstallStep)]],
    [
      "Flux's upgrade failed",
      [revision(1, "failed", byInstallStep), revision(2, "failed", byFlux)],
    ],
    ["Pulumi's upgrade failed", [revision(2, "failed", byProvider)]],
    ["Flux is upgrading it", [revision(8, "pending-upgrade", byFlux)]],
    ["someone else's install failed", [revision(1, "failed")]],
    ["someone else is installing it", [revision(1, "pending-install")]],
  ])("is left alone if %s", async (_, revisions) => {
    const clients = fakeClients(revisions);
    await runAppTask(clients, task);
    expect(clients.api.request).not.toHaveBeenCalled();
    expect(clients.fetchChart).not.toHaveBeenCalled();
    expect(clients.helm.install).not.toHaveBeenCalled();
  });

  test.each([new Error("timeout"), httpError(403), httpError(404)])(
    "is not installed unless the API confirms its absence (%#)",
    async (error) => {
      const clients = fakeClients();
      clients.api.get.mockRejectedValue(error);
      await expect(runAppTask(clients, task)).rejects.toThrow(error.message);
      expect(clients.helm.install).not.toHaveBeenCalled();
    },
  );

  test("is installed after a transient error", async () => {
    const clients = fakeClients();
    clients.api.get.mockRejectedValueOnce(httpError(429));
    expect(await runAppTask(clients, task)).toBe("Installed.");
  });
});

describe("an object of a bootstrap release", () => {
  const pool = { ...secret, apiVersion: "example.org/v1", kind: "Pool" };
  const create = (clients: ReturnType<typeof fakeClients>, ...objects: (typeof secret)[]) =>
    runAppTask(clients, { kind: "objects", objects });

  test("is created if it is absent, after the CRDs", async () => {
    const crd = { ...secret, apiVersion: "crds/v1", kind: "CustomResourceDefinition" };
    const clients = fakeClients([], {
      "/apis/crds/v1": { resources: [{ name: "crds", kind: crd.kind }] },
    });
    await create(clients, secret, crd);
    expect(clients.api.request.mock.calls.map(([path]) => path.split("?")[0])).toEqual([
      "/apis/crds/v1/crds/git",
      "/api/v1/namespaces/system/secrets/git",
    ]);
  });

  test("is sent to the collection of its own kind", async () => {
    const resources = [
      { name: "disks", kind: "Disk" },
      { name: "pools/status", kind: "Pool" },
      { name: "pools", kind: "Pool" },
    ];
    const clients = fakeClients([], { "/apis/example.org/v1": { resources } });
    await create(clients, pool);
    expect(clients.api.request.mock.lastCall?.[0]).toContain("/v1/pools/git?");
  });

  test("cannot add a query to the request with its name", async () => {
    const clients = fakeClients();
    await create(clients, { ...secret, metadata: { ...secret.metadata, name: "a?force=true#" } });
    expect(clients.api.request.mock.calls[0]?.[0]).toBe(
      "/api/v1/namespaces/system/secrets/a%3Fforce%3Dtrue%23?fieldManager=kustomize-controller",
    );
  });

  test("is applied in Flux's name, so that Flux can remove its fields", async () => {
    const clients = fakeClients();
    await create(clients, secret);
    const body = { ...secret, metadata: { ...secret.metadata, resourceVersion: "1" } };
    expect(clients.api.request).toHaveBeenCalledExactlyOnceWith(
      expect.stringMatching(/\?fieldManager=kustomize-controller$/),
      { method: "PATCH", patchType: "apply-patch+yaml", body },
    );
  });

  test("that Pulumi has managed gets Flux as the owner of those fields", async () => {
    const entry = (manager: string, data: object) => ({
      manager,
      operation: "Apply",
      fieldsV1: { "f:data": data },
    });
    const other = entry("other", { "f:a key with\na line break": {} });
    const managedFields = [
      entry("pulumi-phoebe", { "f:a": {} }),
      entry("kustomize-controller", { "f:b": {} }),
      other,
    ];
    const clients = fakeClients([], {
      "/api/v1/namespaces/system/secrets/git": {
        metadata: { resourceVersion: "7", managedFields },
      },
    });
    await create(clients, secret);
    expect(clients.api.request.mock.lastCall?.[1].body.metadata).toEqual({
      resourceVersion: "7",
      managedFields: [other, entry("kustomize-controller", { "f:a": {}, "f:b": {} })],
    });
  });

  test("fails at once if it has a field that its kind lacks", async () => {
    const clients = fakeClients();
    clients.api.request.mockRejectedValue(httpError(500, "failed to create typed patch object"));
    await expect(create(clients, secret)).rejects.toThrow(/Secret git was rejected/);
  });

  test("is left alone if it exists, even if its API version is no longer served", async () => {
    const clients = fakeClients([], {
      "/api/v1/namespaces/system/secrets/git": {},
      "/apis/example.org": {
        versions: [{ groupVersion: "example.org/v3" }, { groupVersion: "example.org/v2" }],
      },
      "/apis/example.org/v2": { resources: [{ name: "pools", kind: "Pool" }] },
      "/apis/example.org/v2/pools/git": {},
    });
    await create(clients, secret, pool);
    expect(clients.api.request).not.toHaveBeenCalled();
  });

  test("is left alone if someone else creates it first", async () => {
    const clients = fakeClients();
    clients.api.request.mockRejectedValue(httpError(409));
    expect(await create(clients, secret)).toContain("Created 0 of 1");
  });

  test("fails if its kind never appears", async () => {
    await expect(create(fakeClients(), pool)).rejects.toThrow(/Pool git:\n- .*does not serve/);
  });

  test("is not quoted in an error if it is a Secret", async () => {
    const clients = fakeClients();
    clients.api.request.mockRejectedValue(httpError(422, "hunter2"));
    await expect(create(clients, secret)).rejects.toThrow(
      "git was rejected: the API server answered 422. Check",
    );
  });
});

describe("a managed release", () => {
  const managed = { ...release, version: chart.metadata.version };

  test.each([
    ["a revert", byProvider, {}, [[expect.anything(), 1]]],
    ["a retry", byProvider, { bad: 1 }, []],
    ["Flux's failure", byFlux, {}, []],
  ])("is rolled back after a failed upgrade only if needed: %s", async (_, by, values, calls) => {
    const failed = revision(2, "failed", { ...by, config: { bad: 1 } });
    const clients = fakeClients([revision(1, "deployed", byProvider), failed]);
    await prepareManagedRelease(clients, { ...managed, values }, "update");
    expect(clients.helm.rollBack.mock.calls).toEqual(calls);
  });

  test("is not rolled back after an upgrade that has succeeded", async () => {
    const clients = fakeClients([revision(2, "deployed", { ...byProvider, config: { a: 1 } })]);
    await prepareManagedRelease(clients, managed, "update");
    expect(clients.helm.rollBack).not.toHaveBeenCalled();
  });

  test("is not rolled back for a retry whose version has a leading v", async () => {
    const clients = fakeClients([
      revision(1, "deployed", byProvider),
      revision(2, "failed", byProvider),
    ]);
    await prepareManagedRelease(clients, { ...managed, version: "v2.0.0" }, "update");
    expect(clients.helm.rollBack).not.toHaveBeenCalled();
  });

  // The newer chart may have migrated data, so only a revert goes back to the older chart.
  test.each([
    ["v2.0.0", true],
    ["2.0.0", true],
    ["v2.1.0", false],
    ["v2.1.1", false],
  ])(
    "that failed to go from v2.0.0 to v2.1.0, and declares %s, is rolled back: %s",
    async (version, expected) => {
      const clients = fakeClients([
        revision(1, "deployed", { ...byProvider, version: "v2.0.0" }),
        revision(2, "failed", { ...byProvider, version: "v2.1.0" }),
      ]);
      await prepareManagedRelease(clients, { ...managed, version }, "update");
      expect(clients.helm.rollBack.mock.calls.length > 0).toBe(expected);
    },
  );

  test("has only Pulumi's own pending revisions deleted before an update", async () => {
    const clients = fakeClients([
      revision(1, "deployed", byProvider),
      revision(2, "pending-upgrade", byProvider),
      revision(3, "pending-upgrade", byFlux),
    ]);
    await prepareManagedRelease(clients, managed, "update");
    expect(clients.api.request.mock.calls).toEqual([deletionOf(2)]);
  });

  test("can be created after a killed install", async () => {
    const clients = fakeClients([revision(1, "pending-install", byProvider)]);
    await prepareManagedRelease(clients, managed, "create");
    expect(clients.api.request.mock.calls).toEqual([deletionOf(1)]);
  });

  test("is not created over a deployed release", async () => {
    const clients = fakeClients([revision(1, "superseded"), revision(2, "deployed")]);
    await expect(prepareManagedRelease(clients, managed, "create")).rejects.toThrow(
      "already installed",
    );
  });
});

describe("a release that times out", () => {
  const task = { kind: "release", release: { ...release, chart: declaredRelease() } } as const;
  const metadata = (name: string, owner: string) => ({
    metadata: { name, namespace: "system", annotations: { "meta.helm.sh/release-name": owner } },
  });
  const podOf = (name: string, status: object) => ({
    metadata: {
      name: `${name}-x`,
      uid: `${name}-uid`,
      namespace: "system",
      ownerReferences: [{ kind: "DaemonSet", name, controller: true }],
    },
    spec: { nodeName: "c1" },
    status,
  });
  const waiting = (reason: string, terminated?: object) => [
    { state: { waiting: { reason } }, lastState: { terminated } },
  ];
  const noCaps = { reason: "StartError", exitCode: 128, message: "unable to apply caps" };
  const events = `events?fieldSelector=${encodeURIComponent("involvedObject.uid=agent-uid,type=Warning")}`;

  test.each([
    [
      { initContainerStatuses: waiting("CrashLoopBackOff", noCaps) },
      "CrashLoopBackOff (StartError, exit code 128: unable to apply caps)",
    ],
    [
      { containerStatuses: [{ state: { terminated: noCaps } }] },
      "StartError, exit code 128: unable to apply caps",
    ],
    [{ containerStatuses: waiting("ContainerCreating") }, "ContainerCreating (no Secret key)"],
  ])("quotes its own pod's error: %j", async (status, cause) => {
    const clients = fakeClients([], {
      "/apis/apps/v1/namespaces/system/daemonsets": {
        items: [metadata("agent", "app"), metadata("other", "other")],
      },
      "/api/v1/namespaces/system/pods": { items: [podOf("other", status), podOf("agent", status)] },
      [`/api/v1/namespaces/system/${events}`]: { items: [{ message: "no Secret key" }] },
    });
    clients.helm.install.mockRejectedValue(new ProgramError("context deadline exceeded"));
    await expect(runAppTask(clients, task)).rejects.toMatchObject({
      message: `context deadline exceeded\npod system/agent-x on c1: ${cause}`,
    });
  });

  describe("because its pods are refused", () => {
    const refusal = 'pods "agent-x" is forbidden: violates PodSecurity "baseline:latest": hostPort';
    const selector = encodeURIComponent("involvedObject.uid=agent-uid,reason=FailedCreate");
    const failure = async (collection: string, message: string, pods: object[] = []) => {
      const agent = {
        metadata: { ...metadata("agent", "app").metadata, uid: "agent-uid" },
        status: { conditions: [{ type: "ReplicaFailure", message }] },
      };
      const event = { message, lastTimestamp: "2026-01-01T10:00:00Z" };
      const clients = fakeClients([], {
        [`/apis/${collection.replace("/", "/v1/namespaces/system/")}`]: { items: [agent] },
        "/api/v1/namespaces/system/pods": { items: pods },
        [`/api/v1/namespaces/system/events?fieldSelector=${selector}`]: {
          items: collection === "apps/deployments" ? [] : [event],
        },
      });
      clients.helm.install.mockRejectedValue(new ProgramError("context deadline exceeded"));
      return String(await runAppTask(clients, task).catch(({ message }) => message));
    };
    const podFrom = (creationTimestamp: string) => {
      const pod = podOf("agent", { conditions: [{ type: "Ready", status: "True" }] });
      return { ...pod, metadata: { ...pod.metadata, creationTimestamp } };
    };

    test.each(["apps/daemonsets", "apps/deployments", "apps/statefulsets", "batch/jobs"])(
      "quotes the controller of %s, and names Pod Security's label",
      async (collection) => {
        const message = await failure(collection, refusal);
        expect(message).toContain(`system/agent cannot create a pod: ${refusal}`);
        expect(message).toMatch(/pod-security.kubernetes.io\/enforce: privileged.*namespace.yaml/);
      },
    );

    test("quotes a quota without naming the label", async () => {
      expect(await failure("apps/daemonsets", "exceeded quota: cpu")).toMatch(/quota: cpu$/);
    });

    test("quotes a refusal only if no pod was created after it", async () => {
      const [older, newer] = [podFrom("2026-01-01T09:00:00Z"), podFrom("2026-01-01T11:00:00Z")];
      expect(await failure("apps/daemonsets", refusal, [older])).toContain(refusal);
      expect(await failure("apps/daemonsets", refusal, [older, newer])).not.toContain(refusal);
    });
  });
});
