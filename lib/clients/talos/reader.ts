/** Answers the rollout's questions about a machine, through the Talos API. api.ts describes them. */

import { createSecureContext, type SecureContext } from "node:tls";
import { ClientError, failedAs, UserError } from "../../util/errors.ts";
import { oneLine } from "../../util/lines.ts";
import { isOlder, minorOf } from "../../util/versions.ts";
import type { Credentials } from "../credentials.ts";
import { describeProxy, proxyFor } from "../net/proxy.ts";
import { inspectTls, isTlsError, tlsOptionsOf } from "../net/sockets.ts";
import type { DhcpServer, MachineFacts, PendingInstallation, Probe } from "./api.ts";
import {
  type OsSettingKind,
  readApiServerState,
  readComponentErrors,
  readComponentFailures,
  readControllerFailures,
  readControlPlaneContainers,
  readDiagnostics,
  readOsSettings,
} from "./diagnostics.ts";
import { required } from "./errors.ts";
import { Code, StatusError, talosApiUrl } from "./grpc.ts";
import { TalosMethods } from "./methods.ts";
import type { ResourceType } from "./resources.ts";
import {
  describePhysicalDisks,
  readDiskContents,
  readHardwareIds,
  readInstallation,
  readPartitions,
  schematicIn,
  schematicTextIn,
} from "./specs.ts";

/**
 * The errors of an installer whose process has started, and so may have written to the disk. Since
 * 1.14.8, Talos does not run it again before a reboot. It still retries a failed pull.
 *
 * @see `RunInstallerContainer` in Talos's internal/pkg/install/install.go
 */
const startedInstaller =
  /^failed to run installer: (task |failed (to start|waiting for|to record installer PID))/;

/** The part of the Talos client that needs no talosctl. Failures are `ClientError`s. */
export class TalosReader {
  /** Calls configured nodes, with the cluster's credentials. */
  readonly api: TalosMethods;
  /** Calls machines in maintenance mode, without credentials. */
  readonly maintenanceApi: TalosMethods;
  readonly #credentials: Credentials;
  #secureContext: SecureContext | undefined;

  constructor(credentials: Credentials, signal?: AbortSignal) {
    this.api = new TalosMethods(credentials, signal);
    this.maintenanceApi = new TalosMethods(undefined, signal);
    this.#credentials = credentials;
  }

  #apiFor(state: "configured" | "maintenance") {
    return state === "configured" ? this.api : this.maintenanceApi;
  }

  /**
   * Lists the resources of a type that came with a version of Talos. An older Talos has none. If a
   * newer Talos lacks the type, this rejects, because the answer is then unknown.
   */
  async #getSince<Type extends ResourceType>(version: string, address: string, type: Type) {
    return this.api.get(address, type).catch(async (error) => {
      if (!failedAs(error, "unsupported")) throw error;
      const { tag } = await this.api.version(address);
      if (minorOf(tag) < minorOf(version)) return [];
      throw error;
    });
  }

  async probe(address: string): Promise<Probe> {
    if (this.proxyTo(address)?.startsWith("socks5h:"))
      throw new UserError("talosctl does not support socks5h://. Use socks5:// in HTTPS_PROXY.");

    // A probe sends no data, so it needs no post-quantum key exchange, which would triple its cost.
    const ecdhCurve = "X25519:P-256";
    this.#secureContext ??= createSecureContext({ ...tlsOptionsOf(this.#credentials), ecdhCurve });
    const tls = { secureContext: this.#secureContext, ALPNProtocols: ["h2"] };
    // The result only decides which request follows, and that request verifies the certificate.
    return inspectTls(new URL(talosApiUrl(address)), 2000, tls).then(
      ({ isTrusted }) => (isTrusted ? "trusted" : "untrusted"),
      (error) => (isTlsError(error) ? "untrusted" : "unreachable"),
    );
  }

  proxyTo(address: string) {
    const proxy = proxyFor(new URL(talosApiUrl(address)));
    return proxy && describeProxy(proxy);
  }

  async systemState(address: string) {
    const [configs, extensions, version] = await Promise.all([
      this.configs(address),
      this.api.get(address, "extensions"),
      this.api.version(address),
    ]);
    return {
      ...configs,
      schematicId: schematicIn(extensions),
      reportedSchematic: schematicTextIn(extensions),
      talosVersion: version.tag,
    };
  }

  async configs(address: string) {
    const configs = await this.api.machineConfigs(address);
    const active = required(configs.get("v1alpha1"), "machine config");
    return { active, persisted: configs.get("persistent") ?? active };
  }

  async hostname(address: string, through?: string) {
    const [status] = await this.api.get(address, "hostname", {
      through,
      timeoutSeconds: 10,
    });
    return required(status?.spec.hostname, "hostname").toLowerCase();
  }

  async bootId(address: string) {
    const bootId = await this.api.readFile(address, "/proc/sys/kernel/random/boot_id");
    return required(oneLine(bootId), "boot ID");
  }

  async machineStatus(address: string, through?: string) {
    const [machine] = await this.api.get(address, "machinestatus", { through });
    const { stage, status } = required(machine, "machine status").spec;
    return { stage, unmetConditions: status.unmetConditions };
  }

  async services(address: string) {
    const services = await this.api.services(address);
    required(services[0], "services");
    return services;
  }

  // Talos creates a service's resource when the service starts, and destroys it when it stops.
  async serviceStarts(address: string) {
    const services = await this.api.get(address, "services");
    return Object.fromEntries(
      services.map(({ metadata }) => [metadata.id, metadata.created ?? ""]),
    );
  }

  serviceExits(address: string) {
    return this.api.serviceExits(address);
  }

  // Talos fills in its PCIDevice resources once, as soon as udev runs. They lack the drivers that
  // are loaded or bound later, and keep those that let go, so only sysfs has the current driver.
  async boundDevices(address: string) {
    const [devices, files = []] = await Promise.all([
      this.api.get(address, "pcidevices"),
      this.listFiles(address, "/sys/bus/pci/drivers", 2),
    ]);
    return devices.flatMap(({ metadata, spec }) => {
      const driver = files.find(({ name }) => name.endsWith(`/${metadata.id}`))?.name.split("/")[0];
      const id = `${spec.vendor_id}:${spec.product_id}`.replaceAll("0x", "");
      return driver ? { id, name: spec.product ?? id, driver } : [];
    });
  }

  moduleParameter(address: string, module: string, name: string) {
    return this.api.readFile(address, `/sys/module/${module}/parameters/${name}`).catch((error) => {
      // Some parameters can only be written.
      const isHidden = /no such file|permission denied|not supported|not permitted/;
      if (hasStatus(error, Code.Unknown, Code.NotFound) && isHidden.test(error.reason))
        return undefined;
      throw error;
    });
  }

  async timeServerError(address: string) {
    const query = (server: string) =>
      this.api.checkTime(address, server).then(
        () => undefined,
        (error: Error) => {
          const [reason] = /error (querying|validating) [NP]TP .*/.exec(error.message) ?? [];
          if (!reason) throw error;
          return reason;
        },
      );
    // Left to itself, Talos asks the config's first server or its default, and none from DHCP.
    const [status] = await this.api.get(address, "timeservers");
    const servers = status?.spec.timeServers ?? [];
    required(servers.length > 0, "time server");
    const errors = await Promise.all(servers.map(query));
    return errors.includes(undefined) ? undefined : errors[0];
  }

  async ntsServers(address: string) {
    const [status] = await this.api.get(address, "timeservers");
    return status?.spec.useNTS ? status.spec.timeServers : [];
  }

  async dhcpServers(address: string, state: "configured" | "maintenance" = "configured") {
    const api = this.#apiFor(state);
    const [resolvers, times] = await Promise.all([
      api.get(address, "resolverspecs"),
      api.get(address, "timeserverspecs"),
    ]);
    const leased = (id: string, kind: DhcpServer["kind"], values: readonly string[]) => {
      const [, link] = /^dhcp[46]\/(.+)\//.exec(id) ?? [];
      return link ? values.map((value) => ({ kind, address: value, link })) : [];
    };
    return [
      ...resolvers.flatMap(({ metadata: { id }, spec }) => [
        ...leased(id, "name server", spec.servers),
        ...leased(id, "search domain", spec.searchDomains),
      ]),
      ...times.flatMap(({ metadata: { id }, spec }) => leased(id, "time server", spec.timeServers)),
    ];
  }

  async gateways(address: string) {
    const routes = (await this.api.get(address, "routes")).map(({ spec }) => spec);
    return routes
      .filter(({ dst, table, gateway }) => !dst && table === "main" && gateway.includes("."))
      .map(
        ({ gateway, outLinkName: link = "" }): DhcpServer => ({
          kind: "gateway",
          address: gateway,
          link,
        }),
      );
  }

  async platform(address: string) {
    const [metadata] = await this.api.get(address, "platformmetadata");
    if (metadata?.spec.platform) return metadata.spec.platform;
    // The resource is missing until the platform's metadata service has answered.
    const commandLine = await this.api.readFile(address, "/proc/cmdline");
    return required(/\btalos\.platform=(\S+)/.exec(commandLine)?.[1], "platform");
  }

  async usesSecureBoot(address: string) {
    const [state] = await this.api.get(address, "securitystate");
    return Boolean(state?.spec.secureBoot || state?.spec.pcrSigningKeyFingerprint);
  }

  async architecture(address: string, state: "configured" | "maintenance") {
    const { arch } = await this.#apiFor(state).version(address);
    return arch === "arm64" ? arch : "amd64";
  }

  async kernelBoot(address: string) {
    const [[kernel], [security]] = await Promise.all([
      this.#getSince("v1.11", address, "cmdline"),
      this.api.get(address, "securitystate"),
    ]);
    const commandLine = kernel?.spec.cmdline ?? (await this.api.readFile(address, "/proc/cmdline"));
    return {
      commandLine: required(commandLine.trim(), "kernel command line"),
      bootedWithUki: security?.spec.bootedWithUKI === true,
    };
  }

  async runningSchematic(address: string) {
    return schematicTextIn(await this.api.get(address, "extensions")) ?? "";
  }

  async pendingInstallation(address: string): Promise<PendingInstallation | undefined> {
    const [status] = await this.#getSince("v1.14", address, "unattendedinstallstatuses");
    if (!status || status.spec.phase === "installed") return undefined;
    const error = status.spec.error || undefined;
    const hasGivenUp =
      startedInstaller.test(error ?? "") &&
      !isOlder((await this.api.version(address)).tag, "v1.14.8");
    return { error, ...(hasGivenUp && { hasGivenUp }) };
  }

  async hardwareIds(address: string, state: "configured" | "maintenance") {
    const [links, [system]] = await Promise.all([
      this.#apiFor(state).get(address, "links"),
      this.#apiFor(state).get(address, "systeminformation"),
    ]);
    required(links[0], "network links");
    return readHardwareIds(
      links.map(({ spec }) => spec),
      system?.spec,
    );
  }

  async disks(address: string) {
    const disks = (await this.api.get(address, "disks")).map(({ spec }) => spec);
    return describePhysicalDisks(disks);
  }

  async systemDisk(address: string) {
    const [[system], disks] = await Promise.all([
      this.api.get(address, "systemdisk"),
      this.api.get(address, "disks"),
    ]);
    return disks.find(({ metadata }) => metadata.id === system?.spec.diskID)?.spec;
  }

  async partitions(address: string) {
    const partitions = readPartitions(await this.api.get(address, "volumestatus"));
    required(
      partitions.find(({ label }) => label === "STATE"),
      "STATE partition",
    );
    return partitions;
  }

  async listFiles(address: string, path: string, depth?: number) {
    return this.api.listFiles(address, path, depth).catch((error) => {
      // Talos 1.14 reports a missing path as Unknown, so the text has to decide.
      if (
        hasStatus(error, Code.Unknown, Code.NotFound) &&
        /\blstat .*: no such file/.test(error.reason)
      )
        return undefined;
      throw error;
    });
  }

  diskUsage(address: string, path: string) {
    return this.api.diskUsage(address, path, { timeoutSeconds: 10 });
  }

  async staticPods(address: string) {
    return (await this.api.get(address, "staticpods")).map(({ spec }) => {
      const { name, namespace, annotations } = spec.metadata;
      const versions = Object.entries(annotations ?? {})
        .filter(([key]) => /^talos\.dev\/.*-version$/.test(key))
        .map(([key, value]) => [key, String(value)] as const);
      return { namespace: namespace ?? "default", name, versions: Object.fromEntries(versions) };
    });
  }

  async sandboxImage(address: string) {
    const containers = await this.api.containers(address);
    return containers.find(({ status, image }) => status === "SANDBOX_READY" && image)?.image;
  }

  async hasKubeletCertificate(address: string) {
    const files = (await this.listFiles(address, "/var/lib/kubelet/pki")) ?? [];
    return files.some(({ name }) => name === "kubelet-client-current.pem");
  }

  async discoveredControlPlane(address: string) {
    return (await this.api.get(address, "members"))
      .filter(({ spec }) => spec.machineType === "controlplane")
      .map(({ spec }) => ({ hostname: spec.hostname, addresses: spec.addresses }));
  }

  manifests(address: string) {
    return this.api.manifests(address);
  }

  // Talos's own resource for etcd follows the config at once, although the process does not.
  async etcdArguments(address: string) {
    const pids = await this.api.readFile(address, "/sys/fs/cgroup/podruntime/etcd/cgroup.procs");
    const pid = required(/^\d+/.exec(pids)?.[0], "etcd process");
    const [, ...all] = (await this.api.readFile(address, `/proc/${pid}/cmdline`)).split("\0");
    // While the container starts, its process is still runc.
    required(
      all.some((each) => each.startsWith("--data-dir=")),
      "etcd process",
    );
    return all.filter(Boolean);
  }

  async etcdMembership(address: string) {
    const [status] = await this.#getSince("v1.15", address, "etcdmembershipstatuses");
    // The error is left out, because it may quote the config. `componentErrors` has it.
    return status && { phase: status.spec.phase, memberID: status.spec.memberID };
  }

  async metaValue(address: string, key: number) {
    // A resource's ID is its key in hexadecimal, such as 0x0e.
    const keys = await this.api.get(address, "meta");
    return keys.find(({ metadata }) => Number(metadata.id) === key)?.spec.value;
  }

  async hasEtcdData(address: string) {
    return (await this.api.listFiles(address, "/var/lib/etcd")).length > 0;
  }

  async etcdMembers(address: string) {
    const members = await this.api.etcdMembers(address);
    required(members[0], "etcd members");
    return members;
  }

  etcdStatus(address: string, through?: string) {
    return this.api.etcdStatus(address, { through });
  }

  osSettings(address: string, kinds: OsSettingKind[]) {
    return readOsSettings(this.api, address, kinds);
  }

  componentFailures(address: string, role: "controlplane" | "worker") {
    return readComponentFailures(this.api, address, role);
  }

  componentErrors(address: string, role: "controlplane" | "worker") {
    return readComponentErrors(this.api, address, role);
  }

  diagnostics(address: string) {
    return readDiagnostics(this.api, address);
  }

  controllerFailures(address: string) {
    return readControllerFailures(this.api, address);
  }

  controlPlaneContainers(address: string) {
    return readControlPlaneContainers(this.api, address);
  }

  apiServerState(address: string) {
    return readApiServerState(this.api, address);
  }

  async maintenanceStage(address: string) {
    // Up to 1.12, Talos does not tell its version in maintenance mode.
    const refuseOldTalos = (error: unknown) => {
      if (!hasStatus(error, Code.Unimplemented, Code.PermissionDenied)) throw error;
      throw new ClientError(
        "unsupported",
        "it runs Talos 1.12 or older. Boot it from a newer image",
      );
    };
    const [[status]] = await Promise.all([
      this.maintenanceApi.get(address, "machinestatus"),
      this.maintenanceApi.version(address).catch(refuseOldTalos),
    ]);
    return required(status?.spec.stage, "machine status");
  }

  async machineFacts(address: string): Promise<MachineFacts> {
    const specs = async <Type extends ResourceType>(type: Type) =>
      (await this.maintenanceApi.get(address, type)).map(({ spec }) => spec);
    const [links, addresses, [security], [metadata], extensions, memory, [version]] =
      await Promise.all([
        this.links(address, "maintenance"),
        this.addresses(address, "maintenance"),
        specs("securitystate"),
        specs("platformmetadata"),
        this.maintenanceApi.get(address, "extensions"),
        specs("memorymodules"),
        specs("version"),
      ]);
    return {
      links,
      addresses,
      secureBoot: security?.secureBoot ?? false,
      talosVersion: version?.version ?? "",
      platform: metadata?.platform ?? "",
      schematic: schematicTextIn(extensions) ?? "",
      memoryMebibytes: memory.reduce((sum, { sizeMiB = 0 }) => sum + sizeMiB, 0),
    };
  }

  async links(address: string, state: "configured" | "maintenance") {
    const links = await this.#apiFor(state).get(address, "links");
    required(links[0], "network links");
    return links.map(({ metadata, spec }) => ({ ...spec, id: metadata.id }));
  }

  async addresses(address: string, state: "configured" | "maintenance") {
    return Object.values(await this.addressesByLink(address, state)).flat();
  }

  async addressesByLink(address: string, state: "configured" | "maintenance") {
    const all = (await this.#apiFor(state).get(address, "addresses")).map(({ spec }) => spec);
    const global = all.filter(({ scope }) => scope === "global");
    const byLink = [...Map.groupBy(global, ({ linkName }) => linkName)];
    return Object.fromEntries(byLink.map(([link, own]) => [link, own.map((it) => it.address)]));
  }

  async blockDevices(address: string, state: "configured" | "maintenance") {
    return (await this.#apiFor(state).get(address, "disks")).map(({ spec }) => spec);
  }

  async diskContents(address: string, state: "configured" | "maintenance") {
    const [volumes, devices] = await Promise.all([
      this.#apiFor(state).get(address, "discoveredvolumes"),
      this.#apiFor(state).get(address, "blockdevices"),
    ]);
    return readDiskContents(volumes, devices);
  }

  async existingInstallation(address: string) {
    const statuses = await this.maintenanceApi.get(address, "volumestatus");
    const meta = statuses.find(({ metadata }) => metadata.id === "META");
    if (meta?.spec.phase === "missing") return undefined;
    required(meta?.spec.phase === "ready", "META partition");

    const volumes = await this.maintenanceApi.get(address, "discoveredvolumes");
    const [version] = await this.maintenanceApi.get(address, "version");
    const found = readInstallation(volumes, required(version?.spec.version, "Talos version"));
    // Other disks may have partitions with the same labels.
    return { ...found, disk: meta?.spec.parentLocation?.replace("/dev/", "") ?? found.disk };
  }
}

/** Whether Talos has answered with one of these gRPC status codes. */
const hasStatus = (error: unknown, ...codes: number[]): error is StatusError =>
  error instanceof StatusError && codes.includes(error.code);
