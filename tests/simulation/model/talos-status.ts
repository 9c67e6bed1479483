/** What Talos reports about a fake machine. */
import type {
  EtcdMembership,
  MachineConfigs,
  MachineFacts,
  MachineStatus,
  Service,
  StaticPod,
} from "../../../lib/clients/talos/api.ts";
import type {
  ApiServerState,
  ComponentError,
  ControlPlaneContainer,
  OsSettingsStatus,
} from "../../../lib/clients/talos/diagnostics.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import { etcdErrors } from "./machine.ts";
import type { MachineConfig } from "./machine-config.ts";
import { extensionsOf, schematicTextOf } from "./schematics.ts";
import { timestamp } from "./storage.ts";

/** A machine's active and persisted configs. */
export function configsOf({ active, persisted, reportsPersisted }: Machine): MachineConfigs {
  return {
    active: active?.text ?? "",
    persisted: (reportsPersisted ? persisted : active)?.text ?? "",
  };
}

/**
 * A machine's stage and unmet conditions. A machine that is shutting down has no unmet conditions.
 */
export function machineStatusOf(machine: Machine): MachineStatus {
  const { stage, isControlPlane, isEtcdHealthy, apiServer } = machine;
  // Talos 1.14 retries a failed installation as a part of its boot.
  if (stage === "installing" && failsToInstall(machine))
    return { stage: "booting", unmetConditions: [] };
  if (stage === "running" && machine.isHealthy && machine.extensions.holdsBoot)
    return { stage: "booting", unmetConditions: [] };
  if (stage !== "running" || (machine.isHealthy && (isEtcdHealthy || !isControlPlane)))
    return { stage, unmetConditions: [] };

  const services = serviceProblemsOf(machine);
  const unmetConditions = [
    services.length > 0 && { name: "services", reason: services.join(", ") },
    // Talos only checks the pods that exist.
    machine.controllers.renderedPods !== undefined &&
      !apiServer.value && { name: "staticPods", reason: "kube-apiserver not ready" },
  ].filter((condition) => condition !== false);
  // Since Talos 1.15, a boot ends without etcd.
  const lacksEtcd = isControlPlane && (!machine.etcdData || machine.bootConfig?.breaks.etcd);
  const awaitsEtcd = lacksEtcd && !machine.hasEtcdControllers;
  const isHeld = awaitsEtcd || machine.extensions.holdsBoot || machine.time.isAwaited;
  return { stage: isHeld ? "booting" : stage, unmetConditions };
}

const failsToInstall = ({ faults, hasGivenUpInstalling }: Machine) =>
  faults.has("installFails") || hasGivenUpInstalling;

const serviceProblemsOf = ({ isControlPlane, isEtcdHealthy, etcd, kubelet }: Machine) =>
  [
    isControlPlane && !isEtcdHealthy && (etcd.value ? "etcd not healthy" : "etcd not running"),
    !kubelet.value && "kubelet not running",
  ].filter(Boolean);

const kubeletExit =
  'Error running Containerd(kubelet), going to restart forever: task "kubelet" failed: exit code 1';

/** The state of the container runtime, the kubelet and, on the control plane, etcd. */
export function servicesOf(machine: Machine, cluster: Cluster): Service[] {
  const { scheduler } = cluster;
  if (!machine.runsServices) return [];
  const { kubelet, etcd } = machine;
  const services = [
    criOf(machine, cluster),
    {
      name: "kubelet",
      state: kubelet.value ? "Running" : "Waiting",
      healthy: kubelet.value,
      ...(!kubelet.value && machine.active?.breaks.kubelet && { lastEvent: kubeletExit }),
      ...(machine.time.isAwaited && { lastEvent: etcdErrors.clock }),
    },
    {
      name: "etcd",
      state: etcdStateOf(machine),
      healthy: machine.isEtcdHealthy,
      failing: etcd.value && !machine.isEtcdHealthy,
      ...(awaitsTime(machine) && { state: "Waiting", lastEvent: etcdErrors.clock }),
    },
  ];
  const extensions = machine.extensions.services;
  if (machine.crashingExtension) {
    const runs = extensionStartOf(machine, scheduler.now) !== undefined;
    const exited = { state: "Waiting", lastEvent: "Error running ext-tailscale, going to restart" };
    extensions.push({
      name: "ext-tailscale",
      healthy: false,
      ...(runs ? { state: "Running" } : exited),
    });
  }
  // Talos 1.15 has no such service until the node belongs to a cluster.
  const hasEtcd = machine.isControlPlane && (!machine.hasEtcdControllers || machine.etcdData);
  return [...(hasEtcd ? services : services.slice(0, 2)), ...extensions];
}

/** How far a control plane node with Talos 1.15 is in joining etcd. */
export function etcdMembershipOf(machine: Machine, cluster: Cluster): EtcdMembership | undefined {
  if (!machine.hasEtcdControllers || !machine.isControlPlane) return undefined;
  if (!machine.runsServices || machine.lacksNodeIp) return { phase: "preparing" };
  if (!machine.etcdData) return { phase: "joining" };
  const { id: memberID, learner } = cluster.memberOf(machine) ?? {};
  return { phase: learner ? "learner" : "member", memberID };
}

/** On real Talos 1.14.1, a busy node fails one health check, and passes the next after 5 s. */
function criOf(machine: Machine, { scheduler, isBusy, machines }: Cluster): Service {
  const { criFailsSince } = machine;
  const sinceBusy = (scheduler.now + 17 * machines.indexOf(machine)) % 60;
  const service = { name: "cri", state: "Running" };
  if (criFailsSince === undefined && !(isBusy && sinceBusy < 5))
    return { ...service, healthy: true };
  const failingSeconds = criFailsSince === undefined ? sinceBusy : scheduler.now - criFailsSince;
  return { ...service, healthy: false, failing: true, failingSeconds };
}

/** When the kubelet and the crashing extension started. Talos omits a service between two runs. */
export function serviceStartsOf(machine: Machine, now: number): Record<string, string> {
  const extensionStart = extensionStartOf(machine, now);
  return {
    machined: timestamp(machine.bootedAt),
    ...machine.extensions.starts,
    ...(machine.kubelet.value && { kubelet: timestamp(machine.startedAt.kubelet) }),
    ...(extensionStart !== undefined && { "ext-tailscale": timestamp(extensionStart) }),
  };
}

/** Undefined unless the crashing extension is running. */
function extensionStartOf({ crashingExtension, bootedAt }: Machine, now: number) {
  if (!crashingExtension) return undefined;
  const { periodSeconds, runSeconds } = crashingExtension;
  const startedAt = bootedAt + Math.floor((now - bootedAt) / periodSeconds) * periodSeconds;
  return now - startedAt < runSeconds ? startedAt : undefined;
}

const awaitsTime = ({ faults, etcdDownCause, time }: Machine) =>
  time.isAwaited || (faults.has("etcdDown") && etcdDownCause === "clock");

/**
 * Whether the fault `etcdDown` shows as a process that keeps exiting. On Talos 1.15, the state
 * `Failed` only means that the process has not run, and Talos tries again until the fault ends.
 */
const keepsExiting = (machine: Machine) =>
  machine.faults.has("etcdDown") &&
  machine.hasEtcdControllers &&
  machine.runsServices &&
  !!machine.etcdData &&
  !["clock", "image"].includes(machine.etcdDownCause);

function etcdStateOf(machine: Machine): string {
  const { etcd, etcdData, faults, etcdConfig } = machine;
  if (etcd.value) return "Running";
  if (faults.has("etcdDown")) return keepsExiting(machine) ? "Waiting" : "Failed";
  // A crashing service waits for its next restart.
  return etcdData && etcdConfig?.breaks.etcd ? "Waiting" : "Preparing";
}

/** The static pods that a config defines. */
export function staticPodsOf(config: MachineConfig | undefined): StaticPod[] {
  if (config?.role !== "controlplane") return [];
  const versions = { "talos.dev/config-version": config.specs.pods };
  return ["kube-apiserver", "kube-controller-manager", "kube-scheduler"].map((name) => ({
    namespace: "kube-system",
    name,
    versions,
  }));
}

/** The statuses of the control plane's containers, which Talos gets from a running kubelet. */
export function controlPlaneContainersOf(machine: Machine): ControlPlaneContainer[] {
  if (!machine.kubelet.value || !machine.isEtcdHealthy) return [];
  return staticPodsOf(machine.staticPodConfig.value).map(({ name }) => ({
    pod: `kube-system/${name}-${machine.hostname}`,
    name,
  }));
}

/** Whether the API server runs. It exits if it cannot reach its own node's etcd. */
export function apiServerStateOf({ staticPodConfig, etcd }: Machine): ApiServerState {
  return staticPodConfig.value && !staticPodConfig.value.breaks.apiServer && etcd.value
    ? "running"
    : "down";
}

/** The components that cannot start with a machine's config, and an etcd that keeps exiting. */
export function failuresOf(machine: Machine): ComponentError[] {
  const { bootConfig, reconciledConfig, staticPodConfig, etcdData, etcdConfig } = machine;
  const failure = (component: string, error: string) => ({ component, error });
  const unknownFlag = "unknown flag: --unknown-flag";
  return [
    bootConfig?.breaks.boot && failure("boot", "create operation not allowed outside of /var"),
    etcdData && etcdConfig?.breaks.etcd && failure("etcd", unknownFlag),
    keepsExiting(machine) && failure("etcd", etcdErrors[machine.etcdDownCause]),
    reconciledConfig.value?.breaks.kubelet && failure("kubelet", unknownFlag),
    staticPodConfig.value?.breaks.apiServer && failure("kube-apiserver", unknownFlag),
  ].filter((found) => typeof found === "object");
}

/** The errors of the components that do not work, whether or not their config is the cause. */
export function errorsOf(machine: Machine): ComponentError[] {
  const { faults, isControlPlane, runsServices } = machine;
  const injected = [
    !machine.hasChosenNodeIp && { component: "node IP", error: "no suitable node IP found" },
    machine.time.isAwaited && { component: "kubelet", error: `Waiting: ${etcdErrors.clock}` },
    faults.has("kubeletDown") && { component: "kubelet", error: "cgroup mount is read-only" },
    isControlPlane &&
      !keepsExiting(machine) &&
      faults.has("etcdDown") && { component: "etcd", error: etcdErrors[machine.etcdDownCause] },
  ].filter((found) => found !== false);
  return [...failuresOf(machine), ...diagnosticsOf(machine), ...(runsServices ? injected : [])];
}

/** The faults that Talos has recognized. */
export function diagnosticsOf(machine: Machine): ComponentError[] {
  if (!machine.runsServices) return [];
  return [
    machine.lacksNodeIp && {
      component: "diagnostic address-overlap",
      error: "host and Kubernetes pod/service CIDR addresses overlap",
    },
    machine.reportsPendingCertificate.value && {
      component: "diagnostic kubelet-csr",
      error: "kubelet server certificate rotation is enabled, but CSR is not approved",
    },
  ].filter((found) => found !== false);
}

/** The status of a config's kernel modules and sysctls. */
export function osSettingsOf(machine: Machine): OsSettingsStatus {
  const config = machine.reconciledConfig.value;
  const { "vm.unknown": unknown, ...sysctls } = config?.machine.sysctls ?? {};
  const file = "/proc/sys/vm/unknown";
  return {
    modules: { loaded: [...machine.modules.keys()], errors: machine.extensions.moduleErrors },
    sysctls: {
      applied: Object.fromEntries(
        Object.keys(sysctls).map((key) => [`proc.sys.${key}`, sysctls[key]]),
      ),
      errors: unknown ? { [file]: `open ${file}: no such file or directory` } : {},
    },
  };
}

/** A machine's volumes. It takes Talos a moment to act on a new config. */
export function volumesOf({ volumes, reconciledConfig: { value }, active }: Machine) {
  return value && value !== active ? volumes.earlierStatuses : volumes.statuses;
}

/** A machine's links. Only the first card's MTU is simulated. */
export const linksOf = ({ links, mtu }: Machine) =>
  links.map((link) => (link.id === "eth0" ? { ...link, mtu } : link));

/** What a machine reports in maintenance mode. */
export function factsOf(machine: Machine): MachineFacts {
  const { dhcpAddress, address } = machine;
  const links = linksOf(machine);
  const { talosVersion, schematicId } = machine.image;
  const schematic = extensionsOf(schematicId).length > 0 ? schematicTextOf(schematicId) : "";
  const image = { talosVersion, secureBoot: false, platform: "metal", schematic };
  return { links, addresses: [`${dhcpAddress ?? address}/24`], memoryMebibytes: 8192, ...image };
}
