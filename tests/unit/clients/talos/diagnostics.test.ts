import { expect, test } from "vitest";
import {
  readApiServerState,
  readComponentFailures,
  readOsSettings,
  type TalosReader,
} from "../../../../lib/clients/talos/diagnostics.ts";
import { findConfigError } from "../../../../lib/clients/talos/logs.ts";

type Answers = Record<string, string | object>;

/**
 * Returns a fake Talos client. `answers` maps a resource type to its specs by ID, or a talosctl
 * command to its output. Any other request fails.
 */
function talosWith(answers: Answers): TalosReader {
  const answer = async (key: string) => answers[key] ?? Promise.reject(new Error(`no ${key}`));
  return {
    get: async (_, type) =>
      Object.entries(await answer(type)).map(([id, spec]) => ({
        metadata: { id, version: 1 },
        spec,
      })),
    call: async (_, args) => String(await answer(args.join(" ").replace(/ --tail.*/, ""))),
  };
}

const address = "192.0.2.1";
const log = (...lines: string[]) => lines.map((line) => `${address}: ${line}\n`).join("");
const fatal = (error: string) =>
  `E0101 10:00:00.000000       1 run.go:72] "command failed" err=${JSON.stringify(error)}`;
const machine = (stage: string, ready = false) => ({ machine: { stage, status: { ready } } });
const running = { running: true };
const readBootIdCommand = "read /proc/sys/kernel/random/boot_id";
const pod = "kube-system/kube-apiserver-c1";
const podLogCommand = `logs --kubernetes ${pod}:kube-apiserver:0123456789ab`;
const exited = { terminated: { exitCode: 1, containerID: "containerd://0123456789abcdef" } };
const podWith = (state: object, startTime = "10:00") => ({
  staticpodstatuses: {
    [pod]: { startTime, containerStatuses: [{ name: "kube-apiserver", state, lastState: exited }] },
    "kube-system/kube-scheduler-c1": { phase: "Pending" },
  },
});
/** The answers of a node whose API server is crash-looping. Tests override some of them. */
const crashing = {
  machinestatus: machine("running"),
  services: { cri: running, etcd: running, kubelet: running },
  [readBootIdCommand]: "first\n",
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

test("repeated crashes count as one failure until a new pod or a reboot", async () => {
  const first = await failuresWith({});
  expect(first).toMatchObject([{ component: "kube-apiserver", error: "unknown flag: --x" }]);
  expect(await failuresWith(podWith(exited))).toEqual(first);
  expect(await failuresWith(podWith(exited, "11:00"))).not.toEqual(first);
  expect(await failuresWith({ [readBootIdCommand]: "second" })).not.toEqual(first);
});

test.each([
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
  [['{"level":"warn","msg":"failed to verify flags","error":"too short"}'], "too short"],
  [
    ['{"ts":1,"msg":"command failed","err":"unrecognized feature gate: X"}'],
    "unrecognized feature gate: X",
  ],
  [[fatal("unknown flag: --x"), '{"ts":1,"msg":"Started kubelet"}'], undefined],
  [[fatal("invalid configuration: no configuration has been provided")], undefined],
])("only a config error that ends the log counts: %j", (lines, error) => {
  expect(findConfigError(log(...lines))).toBe(error);
});

const containers = (...states: string[]) => ({
  "containers --kubernetes": [
    "NODE   NAMESPACE   ID   IMAGE   PID   STATUS",
    `${address}   k8s.io   ${pod}   pause   1   SANDBOX_READY`,
    ...states.map(
      (state) => `${address}   k8s.io   └─ ${pod}:kube-apiserver:01   a   0   ${state}`,
    ),
  ].join("\n"),
});

test.each([
  ["running", "the pod status lags", containers("CONTAINER_EXITED", "CONTAINER_RUNNING")],
  ["down", "its container exited", containers("CONTAINER_EXITED")],
  ["down", "it has no container", containers()],
  ["down", "the boot has not reached containerd", booting],
  ["unknown", "containerd restarts", { services: {} }],
  ["unknown", "containerd does not know", containers("CONTAINER_UNKNOWN")],
  ["unknown", "the output is unreadable", { "containers --kubernetes": "" }],
  ["unknown", "a call fails", {}],
])("the API server is %s if %s", async (state, _, answers) => {
  expect(await readApiServerState(talosWith({ ...crashing, ...answers }), address)).toBe(state);
});
