/** Sends every request of the client to a machine that should refuse it. */
import { expect } from "vitest";
import type { TalosClient } from "../../lib/clients/talos/api.ts";
import type { NodeSpec } from "../../lib/rollout/model/declared.ts";
import { busyBoxImage } from "../../lib/rollout/model/test-image.ts";
import { ClientError, type FailureKind } from "../../lib/util/errors.ts";
import type { Subject } from "./subject.ts";

type Request = () => Promise<unknown>;

/** The methods that never reject. `proxyTo` sends no request at all. */
type Infallible = "probe" | "apiServerState" | "proxyTo";
type MaintenanceOnly = "maintenanceStage" | "machineFacts" | "existingInstallation";

/** The arguments of the contract's Kubernetes upgrade. */
/** One request per method that uses credentials. The type makes a new method a compile error. */
export function authenticatedRequests(
  { talos, folder }: Subject,
  { address, role, machineConfig, installerImage }: NodeSpec,
): Record<Exclude<keyof TalosClient, Infallible | MaintenanceOnly>, Request> {
  const partitions = [{ label: "EPHEMERAL", device: "/dev/sda4" }];
  return {
    configs: () => talos.configs(address),
    hostname: () => talos.hostname(address),
    bootId: () => talos.bootId(address),
    services: () => talos.services(address),
    serviceStarts: () => talos.serviceStarts(address),
    serviceExits: () => talos.serviceExits(address),
    boundDevices: () => talos.boundDevices(address),
    moduleParameter: () => talos.moduleParameter(address, "nbd", "nbds_max"),
    validateConfig: () => talos.validateConfig(address, machineConfig),
    dhcpServers: () => talos.dhcpServers(address),
    gateways: () => talos.gateways(address),
    ntsServers: () => talos.ntsServers(address),
    timeServerError: () => talos.timeServerError(address),
    platform: () => talos.platform(address),
    usesSecureBoot: () => talos.usesSecureBoot(address),
    architecture: () => talos.architecture(address, "configured"),
    kernelBoot: () => talos.kernelBoot(address),
    runningSchematic: () => talos.runningSchematic(address),
    pendingInstallation: () => talos.pendingInstallation(address),
    disks: () => talos.disks(address),
    systemDisk: () => talos.systemDisk(address),
    partitions: () => talos.partitions(address),
    staticPods: () => talos.staticPods(address),
    controlPlaneContainers: () => talos.controlPlaneContainers(address),
    sandboxImage: () => talos.sandboxImage(address),
    hasKubeletCertificate: () => talos.hasKubeletCertificate(address),
    discoveredControlPlane: () => talos.discoveredControlPlane(address),
    manifests: () => talos.manifests(address),
    etcdArguments: () => talos.etcdArguments(address),
    addressesByLink: () => talos.addressesByLink(address, "configured"),
    etcdMembership: () => talos.etcdMembership(address),
    metaValue: () => talos.metaValue(address, 0x0d),
    writeMeta: () => talos.writeMeta(address, 0x0d, "refused"),
    hasEtcdData: () => talos.hasEtcdData(address),
    etcdMembers: () => talos.etcdMembers(address),
    controllerFailures: () => talos.controllerFailures(address),
    hardwareIds: () => talos.hardwareIds(address, "configured"),
    links: () => talos.links(address, "configured"),
    addresses: () => talos.addresses(address, "configured"),
    blockDevices: () => talos.blockDevices(address, "configured"),
    diskContents: () => talos.diskContents(address, "configured"),
    systemState: () => talos.systemState(address),
    machineStatus: () => talos.machineStatus(address),
    etcdStatus: () => talos.etcdStatus(address),
    listFiles: () => talos.listFiles(address, "/var"),
    diskUsage: () => talos.diskUsage(address, "/var"),
    snapshotEtcd: () => talos.snapshotEtcd(address, `${folder}/refused.db`),
    copyEtcdDatabase: () => talos.copyEtcdDatabase(address, `${folder}/refused.db`),
    osSettings: () => talos.osSettings(address, ["volume"]),
    componentFailures: () => talos.componentFailures(address, role),
    componentErrors: () => talos.componentErrors(address, role),
    diagnostics: () => talos.diagnostics(address),
    applyConfig: () => talos.applyConfig(address, machineConfig, { mode: "no-reboot" }),
    pullImage: () => talos.pullImage(address, { reference: installerImage, namespace: "system" }),
    beginsWithZeros: () => talos.beginsWithZeros(address, "/dev/sda", busyBoxImage),
    install: () => talos.install(address, installerImage),
    upgrade: () => talos.upgrade(address, installerImage, { kexec: true, force: false }),
    reboot: () => talos.reboot(address),
    restartKubelet: () => talos.restartKubelet(address),
    reset: () => talos.reset(address, { partitions, graceful: false }),
    bootstrap: () => talos.bootstrap(address),
    disarmEtcdAlarms: () => talos.disarmEtcdAlarms(address),
    removeEtcdMember: () => talos.removeEtcdMember(address, "0123456789abcdef"),
  };
}

/** One request per method that works without credentials. */
export function maintenanceRequests({ talos }: Subject, { address, machineConfig }: NodeSpec) {
  return {
    maintenanceStage: () => talos.maintenanceStage(address),
    machineFacts: () => talos.machineFacts(address),
    existingInstallation: () => talos.existingInstallation(address),
    hardwareIds: () => talos.hardwareIds(address, "maintenance"),
    links: () => talos.links(address, "maintenance"),
    addresses: () => talos.addresses(address, "maintenance"),
    blockDevices: () => talos.blockDevices(address, "maintenance"),
    diskContents: () => talos.diskContents(address, "maintenance"),
    applyConfig: () => talos.applyConfig(address, machineConfig, { mode: "maintenance" }),
  };
}

/** Checks that each request fails with one of the given kinds. */
export async function expectFailures(requests: Record<string, Request>, ...kinds: FailureKind[]) {
  for (const [name, send] of Object.entries(requests))
    expect.soft(await outcomeOf(send()), name).toBeOneOf(kinds);
}

/** Returns "answered", or the kind of the request's `ClientError`. */
async function outcomeOf(request: Promise<unknown>): Promise<string> {
  try {
    await request;
    return "answered";
  } catch (error) {
    if (error instanceof ClientError) return error.kind;
    throw error;
  }
}
