/** Tests the diagnosis of configs that real nodes accepted and could not carry out. */

import { expect, test, vi } from "vitest";
import {
  printedResources,
  printedText,
  recordedCalls,
  resources,
  serve,
  unary,
} from "./fake-api.ts";
import { type Answer, c2, c3, edited, recorded, talos, w1 } from "./replay.ts";

vi.mock("../../../../lib/clients/talos/connection.ts");

const get = (name: string) => printedResources(recorded(name));
const servicesWithoutKubelet = printedResources(
  edited(recorded("get-services"), /("id": "kubelet".*?"running": )true/s, "$1false"),
);
const logOf = (id: string, tailLines: number, answer: Answer) =>
  printedText("Logs", answer, { namespace: "system", id, tailLines });
const controllerLog = (answer: Answer) => logOf("controller-runtime", 5000, answer);
// The recording has only the lines of the two controllers.
const wholeLog = recorded("logs-controller-runtime-sysctl-module");
const logBefore = (time: string) =>
  controllerLog(edited(wholeLog, new RegExp(`^\\S+ \\S+T${time}.*`, "ms"), ""));
const modulesFile = printedText("Read", recorded("read-modules"), { path: "/proc/modules" });
const running = recordedCalls("1.14", "control-plane");
const noContainers = unary("Containers", {});

test("a volume that matches no disk has failed", async () => {
  serve(get("get-volumestatuses-no-disk"));
  const { volumes = {} } = await talos.osSettings(w1, ["volume"]);
  expect(Object.entries(volumes).filter(([, { phase }]) => phase !== "ready")).toEqual([
    [
      "u-data",
      { phase: "failed", type: "partition", error: "no disks matched selector for volume" },
    ],
  ]);
});

test("a misspelt sysctl has an error, and the others have their values", async () => {
  serve(logBefore("07:59:46.904"), get("get-kernelparamstatuses"));
  const { sysctls } = await talos.osSettings(c3, ["sysctl"]);
  expect(sysctls?.errors).toEqual({
    "/proc/sys/vm/swapiness": "open /proc/sys/vm/swapiness: no such file or directory",
  });
  // Its default is 1.
  expect(sysctls?.applied["proc.sys.dev.tty.ldisc_autoload"]).toBe("0");
});

test("a misspelt module has an error, and the others are loaded", async () => {
  serve(logBefore("08:00:21.530"), modulesFile);
  const { modules } = await talos.osSettings(c3, ["module"]);
  expect(modules?.errors).toEqual({ nvme_tpc: "module not found" });
  expect(modules?.loaded).toHaveLength(22);
  expect(modules?.loaded).toContain("nf_conntrack");
});

test("controllers that have restarted without failing have no errors", async () => {
  serve(controllerLog(wholeLog), modulesFile, get("get-kernelparamstatuses"));
  const { modules, sysctls } = await talos.osSettings(c3, ["module", "sysctl"]);
  expect([modules?.errors, sysctls?.errors]).toEqual([{}, {}]);
});

test("a crashing API server's error is read from its latest container", async () => {
  serve(
    get("get-machinestatus-pod-pending"),
    get("get-services"),
    get("get-staticpodstatuses-crashing"),
    printedText("Logs", recorded("logs-apiserver-unknown-flag"), {
      namespace: "k8s.io",
      driver: "CRI",
      id: "kube-system/kube-apiserver-c2:kube-apiserver:77c470901e10",
      tailLines: 1000,
    }),
  );
  expect(await talos.componentFailures(c2, "controlplane")).toMatchObject([
    { component: "kube-apiserver", error: "unknown flag: --audit-log-maxagee" },
  ]);
});

test("a node that is not ready has no failure while its components run", async () => {
  serve(get("get-machinestatus-booting"), get("get-services"), get("get-staticpodstatuses"));
  expect(await talos.componentFailures(c3, "controlplane")).toEqual([]);
});

test("a crashing kubelet's error is quoted", async () => {
  serve(
    get("get-machinestatus-no-static-pods"),
    servicesWithoutKubelet,
    // The recording ends after the second run.
    logOf(
      "kubelet",
      1000,
      edited(recorded("logs-kubelet-unknown-flag"), /.*command failed.*\n/, "$&$&"),
    ),
  );
  expect(await talos.componentFailures(w1, "worker")).toMatchObject([
    { component: "kubelet", error: "failed to parse kubelet flag: unknown flag: --max-podz" },
  ]);
});

test("a halted boot's cause is quoted, without the errors that follow it", async () => {
  serve(
    get("get-machinestatus-booting"),
    servicesWithoutKubelet,
    printedText("Dmesg", recorded("dmesg-boot-halted")),
    { method: "MachineService.Logs", text: "" },
  );
  const error = 'writeUserFiles failed: create operation not allowed outside of /var: "/etc/motd"';
  expect(await talos.componentFailures(w1, "worker")).toMatchObject([{ component: "boot", error }]);
});

test("the control plane's containers are read from Talos's static pod statuses", async () => {
  serve(get("get-staticpodstatuses"));
  const containers = await talos.controlPlaneContainers(c3);
  expect(containers.map(({ name }) => name)).toEqual([
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
  ]);
});

test("a node without containers has no sandbox image", async () => {
  serve(noContainers);
  expect(await talos.sandboxImage(c3)).toBeUndefined();
});

test("the API server is running if its pod's status says so", async () => {
  serve(get("get-staticpodstatuses"));
  expect(await talos.apiServerState(c3)).toBe("running");
});

test.each([
  ["running", "its container", []],
  ["down", "no container", [noContainers]],
  ["unknown", "an empty answer", [{ ...noContainers, responses: [] }]],
])("without pod statuses, the API server is %s with %s", async (state, _, calls) => {
  serve(running, resources("staticpodstatuses"), calls);
  expect(await talos.apiServerState(c3)).toBe(state);
});

test.each([
  ["c1", "k8s.RenderConfigsStaticPodController", 'unknown field "omitStage"'],
  ["w1", "k8s.KubeletSpecController", 'unknown field "maxPod"'],
])("a misspelt key on %s makes %s fail", async (node, controller, error) => {
  serve(controllerLog(recorded(`logs-controller-runtime-typo-${node}`)));
  expect(await talos.controllerFailures(c3)).toMatchObject([
    { controller, count: 3, error: expect.stringContaining(error) },
  ]);
});
