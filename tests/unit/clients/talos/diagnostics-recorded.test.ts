/** Tests the diagnosis of configs that real nodes accepted and could not carry out. */

import { expect, test, vi } from "vitest";
import { c2, c3, edited, recorded, replay, talos, to, w1 } from "./replay.ts";

vi.mock("node:child_process");

const get = (address: string, type: string, name: string) =>
  recorded(name, to(address, `get ${type} -o json`));
const servicesWithoutKubelet = edited(
  get(w1, "services", "get-services"),
  /("id": "kubelet".*?"running": )true/s,
  "$1false",
);
// The recording has only the lines of the two controllers.
const controllerLog = recorded(
  "logs-controller-runtime-sysctl-module",
  to(c3, "logs controller-runtime --tail=5000"),
);
const logBefore = (time: string) =>
  edited(controllerLog, new RegExp(`^\\S+ \\S+T${time}.*`, "ms"), "");

test("a volume that matches no disk has failed", async () => {
  replay(get(w1, "volumestatuses", "get-volumestatuses-no-disk"));
  const { volumes = {} } = await talos.osSettings(w1, ["volume"]);
  expect(Object.entries(volumes).filter(([, { phase }]) => phase !== "ready")).toEqual([
    ["u-data", { phase: "failed", error: "no disks matched selector for volume" }],
  ]);
});

test("a misspelt sysctl has an error, and the others have their values", async () => {
  replay(logBefore("07:59:46.904"), recorded("get-kernelparamstatuses"));
  const { sysctls } = await talos.osSettings(c3, ["sysctl"]);
  expect(sysctls?.errors).toEqual({
    "/proc/sys/vm/swapiness": "open /proc/sys/vm/swapiness: no such file or directory",
  });
  // Its default is 1.
  expect(sysctls?.applied["proc.sys.dev.tty.ldisc_autoload"]).toBe("0");
});

test("a misspelt module has an error, and the others are loaded", async () => {
  replay(logBefore("08:00:21.530"), recorded("read-modules"));
  const { modules } = await talos.osSettings(c3, ["module"]);
  expect(modules?.errors).toEqual({ nvme_tpc: "module not found" });
  expect(modules?.loaded).toHaveLength(22);
  expect(modules?.loaded).toContain("nf_conntrack");
});

test("controllers that have restarted without failing have no errors", async () => {
  replay(controllerLog, recorded("read-modules"), recorded("get-kernelparamstatuses"));
  const { modules, sysctls } = await talos.osSettings(c3, ["module", "sysctl"]);
  expect([modules?.errors, sysctls?.errors]).toEqual([{}, {}]);
});

test("a crashing API server's error is read from its latest container", async () => {
  replay(
    recorded("get-machinestatus-pod-pending"),
    get(c2, "services", "get-services"),
    recorded("get-staticpodstatuses-crashing"),
    recorded("logs-apiserver-unknown-flag"),
  );
  expect(await talos.componentFailures(c2, "controlplane")).toMatchObject([
    { component: "kube-apiserver", error: "unknown flag: --audit-log-maxagee" },
  ]);
});

test("a node that is not ready has no failure while its components run", async () => {
  replay(
    recorded("get-machinestatus-booting"),
    recorded("get-services"),
    recorded("get-staticpodstatuses"),
  );
  expect(await talos.componentFailures(c3, "controlplane")).toEqual([]);
});

test("a crashing kubelet's error is quoted", async () => {
  replay(
    get(w1, "machinestatus", "get-machinestatus-no-static-pods"),
    servicesWithoutKubelet,
    // The recording ends after the second run.
    edited(recorded("logs-kubelet-unknown-flag"), /.*command failed.*\n/, "$&$&"),
  );
  expect(await talos.componentFailures(w1, "worker")).toMatchObject([
    { component: "kubelet", error: "failed to parse kubelet flag: unknown flag: --max-podz" },
  ]);
});

test("a halted boot's cause is quoted, without the errors that follow it", async () => {
  replay(
    get(w1, "machinestatus", "get-machinestatus-booting"),
    servicesWithoutKubelet,
    recorded("dmesg-boot-halted"),
    { command: to(w1, "logs kubelet --tail=1000"), stdout: "" },
  );
  const error = 'writeUserFiles failed: create operation not allowed outside of /var: "/etc/motd"';
  expect(await talos.componentFailures(w1, "worker")).toMatchObject([{ component: "boot", error }]);
});

test("the control plane's containers are read from Talos's static pod statuses", async () => {
  replay(recorded("get-staticpodstatuses"));
  const containers = await talos.controlPlaneContainers(c3);
  expect(containers.map(({ name }) => name)).toEqual([
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
  ]);
});

test.each([
  ["containers", "registry.k8s.io/pause:3.10"],
  ["containers-empty", undefined],
])("the sandbox image in %s is %s", async (name, image) => {
  replay(recorded(name));
  expect(await talos.sandboxImage(c3)).toBe(image);
});

test("the API server is running if its pod's status says so", async () => {
  replay(recorded("get-staticpodstatuses"));
  expect(await talos.apiServerState(c3)).toBe("running");
});

test.each([
  ["containers", "running"],
  ["containers-empty", "down"],
])("without pod statuses, %s means that the API server is %s", async (name, state) => {
  const noPods = { command: to(c3, "get staticpodstatuses -o json"), stdout: "" };
  replay(noPods, recorded("get-services"), recorded(name));
  expect(await talos.apiServerState(c3)).toBe(state);
});

test.each([
  ["c1", "k8s.RenderConfigsStaticPodController", 'unknown field "omitStage"'],
  ["w1", "k8s.KubeletSpecController", 'unknown field "maxPod"'],
])("a misspelt key on %s makes %s fail", async (node, controller, error) => {
  replay(
    recorded(`logs-controller-runtime-typo-${node}`, to(c3, "logs controller-runtime --tail=5000")),
  );
  expect(await talos.controllerFailures(c3)).toMatchObject([
    { controller, count: 3, error: expect.stringContaining(error) },
  ]);
});
