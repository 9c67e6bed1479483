import { expect, test } from "vitest";
import type { Service } from "../../../../lib/clients/talos/api.ts";
import {
  type DiagnosticApi,
  readApiServerState,
  readComponentErrors,
  readComponentFailures,
  readOsSettings,
} from "../../../../lib/clients/talos/diagnostics.ts";
import { findExit, findLastError } from "../../../../lib/clients/talos/logs.ts";

type Answers = Record<string, string | object>;

/**
 * Returns a fake Talos client. `answers` maps a resource type to its specs by ID, or another
 * request to its answer. Any other request fails.
 */
function talosWith(answers: Answers): DiagnosticApi {
  const answer = async (key: string) => answers[key] ?? Promise.reject(new Error(`no ${key}`));
  return {
    get: async (_, type) =>
      Object.entries(await answer(type)).map(([id, spec]) => ({
        metadata: { id },
        spec,
      })),
    readFile: async (_, path) => String(await answer(`read ${path}`)),
    log: async (_, id) => String(await answer(`logs ${id}`)),
    kernelLog: async () => String(await answer("dmesg")),
    containers: async () => (await answer("containers")) as { id: string; status: string }[],
    services: async () => (await answer("service")) as Service[],
  };
}

const address = "192.0.2.1";
const log = (...lines: string[]) => lines.map((line) => `${line}\n`).join("");
const fatal = (error: string) =>
  `E0101 10:00:00.000000       1 run.go:72] "command failed" err=${JSON.stringify(error)}`;
const machine = (stage: string, ready = false) => ({ machine: { stage, status: { ready } } });
const running = { running: true };
const pod = "kube-system/kube-apiserver-c1";
const podLogCommand = `logs ${pod}:kube-apiserver:0123456789ab`;
const exited = { terminated: { exitCode: 1, containerID: "containerd://0123456789abcdef" } };
const podWith = (state: object, startTime = "10:00", restartCount = 2) => ({
  staticpodstatuses: {
    [pod]: {
      startTime,
      containerStatuses: [{ name: "kube-apiserver", state, lastState: exited, restartCount }],
    },
    "kube-system/kube-scheduler-c1": { phase: "Pending" },
  },
});
/** The answers of a node whose API server is crash-looping. Tests override some of them. */
const crashing = {
  machinestatus: machine("running"),
  services: { cri: running, etcd: running, kubelet: running },
  [podLogCommand]: log("2026-01-01T10:00:00.1Z stderr F Error: unknown flag: --x"),
  ...podWith({ waiting: { reason: "CrashLoopBackOff" } }),
};
const booting = { machinestatus: machine("booting"), services: {}, staticpodstatuses: {} };
const failuresWith = (answers: Answers) =>
  readComponentFailures(talosWith({ ...crashing, ...answers }), address, "controlplane");

test("a controller that has logged nothing has no errors", async () => {
  const talos = talosWith({ "read /proc/modules": "", "logs controller-runtime": "" });
  expect((await readOsSettings(talos, address, ["module"])).modules?.errors).toEqual({});
});

test("reads only the requested kinds of status, and fails if one is unreadable", async () => {
  expect(await readOsSettings(talosWith({}), address, [])).toEqual({});
  await expect(readOsSettings(talosWith({}), address, ["volume"])).rejects.toThrow();
});

test("only the machine status is read from a ready or rebooting node", async () => {
  for (const machinestatus of [machine("running", true), machine("rebooting")])
    expect(await readComponentFailures(talosWith({ machinestatus }), address, "worker")).toEqual(
      [],
    );
});

test("a pod that has exited several times with one error is a failure", async () => {
  const expected = [{ component: "kube-apiserver", error: "unknown flag: --x" }];
  expect(await failuresWith({})).toEqual(expected);
  expect(await failuresWith(podWith(exited))).toEqual(expected);
});

test.each([
  ["a pod that has exited once", podWith(exited, "10:00", 0)],
  ["a pod that runs again", podWith({ running: {} })],
  [
    "a refused connection",
    { [podLogCommand]: log(fatal("dial tcp 127.0.0.1:7445: connection refused")) },
  ],
  ["an ordinary boot", { ...booting, dmesg: "" }],
])("%s is not a failure", async (_, answers) => {
  expect(await failuresWith(answers)).toEqual([]);
});

test("quotes a list of reasons why the boot halted", async () => {
  const cause = ["1 error occurred:", '* file must exist: "/etc/x"'];
  const halt = "[talos] task writeUserFiles (1/1): writeUserFiles failed, rebooting in 35 minutes.";
  const lines = [`${halt} You can use talosctl apply-config, error:`, ...cause, "[talos] other"];
  const dmesg = log(...lines.map((line) => `user: warning: [2026-01-01T10:00:00.1Z]: ${line}`));
  expect(await failuresWith({ ...booting, dmesg })).toMatchObject([
    { component: "boot", error: `writeUserFiles failed: ${cause.join(" ")}` },
  ]);
});

test.each([
  [["flag provided but not defined: -x", "Usage:"], "flag provided but not defined: -x"],
  [
    ['{"level":"warn","msg":"failed to verify flags","error":"too short"}'],
    "failed to verify flags: too short",
  ],
  [['{"ts":1,"msg":"command failed","err":"swap is on"}'], "swap is on"],
  [['{"level":"fatal","msg":"failed to open WAL","error":"crc"}'], "failed to open WAL: crc"],
  [["F0101 10:00:00.000000       1 hooks.go:204] no such thing"], "no such thing"],
  [["panic: page 7 already freed", "goroutine 1 [running]:"], "panic: page 7 already freed"],
  [[fatal("unknown flag: --x"), '{"ts":1,"msg":"Started kubelet"}'], undefined],
  [['E0101 10:00:00.000000       1 a.go:1] "Failed to watch" err="gone"'], undefined],
])("finds the error that ended a program, whatever its text: %j", (lines, error) => {
  expect(findExit(log(...lines))?.error).toBe(error);
});

test("a panic that etcd logs and Go repeats counts as one exit", () => {
  const run = [
    '{"level":"info","msg":"starting an etcd server"}',
    '{"level":"panic","msg":"failed to open database","error":"invalid database"}',
    "panic: failed to open database",
  ];
  expect(findExit(log(...run, ...run, ...run))).toEqual({
    error: "failed to open database: invalid database",
    count: 3,
  });
});

test.each([
  [
    ['E0101 10:00:00.0 1 a.go:1] "No sync" err="bad key"', "I0101 10:00:01.0 1 a.go:2] ok"],
    "No sync: bad key",
  ],
  [['{"ts":1,"msg":"Started kubelet"}'], undefined],
  [["starting", "no UPS at /dev/ttyS0"], "no UPS at /dev/ttyS0"],
])("finds the last error of a program that may still run: %j", (lines, error) => {
  expect(findLastError(log(...lines))).toBe(error);
});

test.each([
  [["a", "a", "a"], 1],
  [["a", "a"], 0],
  [["a", "a", "b"], 0],
])("a service whose runs ended with %j has %i failures", async (errors, count) => {
  const answers = { ...crashing, services: {}, "logs kubelet": log(...errors.map(fatal)) };
  expect(await readComponentFailures(talosWith(answers), address, "worker")).toHaveLength(count);
});

test("quotes each service and pod that does not work, also one without a log", async () => {
  const talos = talosWith({
    ...crashing,
    dmesg: "",
    service: [
      { name: "cri", state: "Running" },
      { name: "ext-once", state: "Finished" },
      { name: "etcd", state: "Running", failing: true, lastEvent: "Health check failed: slow" },
      { name: "kubelet", state: "Failed", lastEvent: "failed to pull image" },
    ],
    [podLogCommand]: log(fatal("connection refused")),
  });
  expect(await readComponentErrors(talos, address, "controlplane")).toEqual([
    { component: "etcd", error: "Running: Health check failed: slow" },
    { component: "kubelet", error: "Failed: failed to pull image" },
    { component: "kube-apiserver", error: "connection refused (Error, exit code 1)" },
  ]);
});

const containers = (...states: string[]) => ({
  containers: [
    { id: pod, status: "SANDBOX_READY" },
    ...states.map((status) => ({ id: `${pod}:kube-apiserver:01`, status })),
  ],
});

test.each([
  ["running", "the pod status lags", containers("CONTAINER_EXITED", "CONTAINER_RUNNING")],
  ["down", "its container exited", containers("CONTAINER_EXITED")],
  ["down", "it has no container", containers()],
  ["down", "the boot has not reached containerd", booting],
  ["unknown", "containerd restarts", { services: {} }],
  ["unknown", "containerd does not know", containers("CONTAINER_UNKNOWN")],
  ["unknown", "a call fails", {}],
])("the API server is %s if %s", async (state, _, answers) => {
  expect(await readApiServerState(talosWith({ ...crashing, ...answers }), address)).toBe(state);
});

const healthyStart = {
  ...crashing,
  service: [{ name: "kubelet", state: "Running" }],
  [podLogCommand]: log(
    "E1227 06:42:29.962677   1 options.go:205] The manifest file is empty, ignoring.",
  ),
};

test.each([
  [{ running: {} }, "not ready"],
  [
    { terminated: { ...exited.terminated, exitCode: 0, reason: "Completed" } },
    "Completed, exit code 0",
  ],
  [{ terminated: { ...exited.terminated, exitCode: 137 } }, "Error, exit code 137"],
  [
    { terminated: { ...exited.terminated, exitCode: 255, reason: "Unknown" } },
    "Unknown, exit code 255",
  ],
])("does not quote the log of a container that has not failed: %j", async (state, error) => {
  const status = { name: "kube-apiserver", containerID: exited.terminated.containerID, state };
  const staticpodstatuses = { [pod]: { containerStatuses: [status] } };
  const talos = talosWith({ ...healthyStart, staticpodstatuses });
  expect(await readComponentErrors(talos, address, "controlplane")).toEqual([
    { component: "kube-apiserver", error },
  ]);
});

test("quotes Talos's own diagnostics first", async () => {
  const overlap = { message: "addresses overlap", details: ['host addresses: ["10.100.0.11/24"]'] };
  const talos = talosWith({ ...healthyStart, diagnostics: { "address-overlap": overlap } });
  expect((await readComponentErrors(talos, address, "controlplane"))[0]).toEqual({
    component: "diagnostic address-overlap",
    error: "addresses overlap (host addresses: [10.100.0.11/24])",
  });
});

test("quotes that no node IP was found, but only while the node has none", async () => {
  const error = "no suitable node IP found, please make sure .machine.kubelet.nodeIP filters";
  const booting = { service: [], dmesg: "-", "logs controller-runtime": log(`WARN ${error} {}`) };
  const errorsWith = (nodeips: object) =>
    readComponentErrors(talosWith({ ...booting, nodeips }), address, "worker");
  expect(await errorsWith({})).toEqual([{ component: "node IP", error }]);
  expect(await errorsWith({ kubelet: { addresses: [address] } })).toEqual([]);
});
