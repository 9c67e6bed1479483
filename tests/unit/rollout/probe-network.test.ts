import { expect, test, vi } from "vitest";
import type { KubernetesClient } from "../../../lib/clients/kubernetes/client.ts";
import type { ContainerStatus } from "../../../lib/clients/kubernetes/types.ts";
import type { Fault } from "../../../lib/rollout/model/conditions.ts";
import type { Context } from "../../../lib/rollout/model/context.ts";
import {
  connectFromTestPod,
  judgeConnectError,
  judgeLookup,
  resolveInTestPod,
} from "../../../lib/rollout/probes/probe-network.ts";
import { ApiError, ClientError } from "../../../lib/util/errors.ts";

const statusOf = (fault: Fault | string | undefined) =>
  typeof fault === "object" ? (fault.status ?? "False") : fault;
const dial = (cause: string) =>
  new ApiError(503, `error trying to reach service: dial tcp 10.244.1.5:9: ${cause}`);

test.each([
  [dial("connect: connection refused"), false, undefined],
  [dial("connect: no route to host"), false, "False"],
  [new ClientError("unavailable", "timed out"), true, "False"],
  [new ClientError("unavailable", "connect ECONNREFUSED 192.0.2.11:6443"), false, "Unknown"],
  [
    new ApiError(503, "proxyconnect tcp: dial tcp 192.0.2.1:3128: connect: connection refused"),
    false,
    "Unknown",
  ],
  [new ApiError(404, "pods not found"), false, "Unknown"],
])("a connection to a pod that fails with %s (timed out: %s) is %s", (error, late, expected) => {
  expect(statusOf(judgeConnectError(error, late, "unreachable"))).toBe(expected);
});

test.each<[ContainerStatus["state"], boolean, string | undefined]>([
  [{ terminated: { exitCode: 0 } }, false, "passed"],
  [{ terminated: { exitCode: 1 } }, false, "False"],
  [{ terminated: { exitCode: 128, reason: "StartError" } }, false, "Unknown"],
  [{ waiting: { reason: "ErrImagePull" } }, false, "Unknown"],
  [{ running: {} }, false, undefined],
  [{ running: {} }, true, "Unknown"],
])("a lookup in the state %j (overdue: %s) is %s", (state, isOverdue, expected) => {
  const status = { containerStatuses: [{ name: "probe", state }] };
  expect(statusOf(judgeLookup(status, [], isOverdue))).toBe(expected);
});

test("a lookup has passed if its pod has succeeded", () => {
  expect(judgeLookup({ phase: "Succeeded" }, [], false)).toBe("passed");
});

test.each([
  ["cluster.local", "cluster: {}"],
  ["home.internal", "cluster: { network: { dnsDomain: home.internal } }"],
])("a lookup uses the cluster's DNS domain %s", async (domain, config) => {
  // The first request creates a Job, whose template is the test pod.
  const request = vi.fn().mockRejectedValue(new ApiError(403, "forbidden"));
  const api = { request } as unknown as KubernetesClient;
  const lookup = resolveInTestPod({} as Context, api, { nodeName: "w1", config }, 30);
  await expect(lookup).rejects.toThrow("forbidden");
  const job = request.mock.lastCall?.[1].body;
  expect(job.spec.template.spec.containers[0].command).toContain(
    `kubernetes.default.svc.${domain}`,
  );
});

test("a test pod tolerates every taint, and has neither a token nor privileges", async () => {
  const request = vi.fn().mockRejectedValue(new ApiError(403, "forbidden"));
  const api = { request } as unknown as KubernetesClient;
  const lookup = resolveInTestPod(
    {} as Context,
    api,
    { nodeName: "w1", config: "cluster: {}" },
    30,
  );
  await expect(lookup).rejects.toThrow("forbidden");
  // If Pod Security refused the pod, the probes would be skipped.
  expect(request.mock.lastCall?.[1].body.spec.template.spec).toMatchObject({
    tolerations: [{ operator: "Exists" }],
    automountServiceAccountToken: false,
    securityContext: { runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
    containers: [
      { securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } } },
    ],
  });
});

test.each([
  ["http://proxy", "80"],
  ["socks5://proxy", "1080"],
  ["http://proxy:3128", "3128"],
])("a pod on a node behind %s connects to port %s", async (proxy, port) => {
  const request = vi.fn().mockRejectedValue(new ApiError(403, "forbidden"));
  const api = { request } as unknown as KubernetesClient;
  const config = `machine: { env: { https_proxy: "${proxy}" } }`;
  const context = { overrides: {} } as Context;
  const probe = connectFromTestPod(context, api, { nodeName: "w1", config }, 30);
  await expect(probe).rejects.toThrow("forbidden");
  const job = request.mock.lastCall?.[1].body;
  expect(job.spec.template.spec.containers[0].command.slice(-2)).toEqual(["proxy", port]);
});
