/** The Talos client, on top of talosctl. Credentials and configs are passed by file descriptor. */

import { mkdtempSync, renameSync, rmSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";
import { hostPort } from "../../util/address.ts";
import { ClientError, failedAs, UserError } from "../../util/errors.ts";
import { oneLine } from "../../util/lines.ts";
import { type Arguments, argv } from "../arguments.ts";
import { type Credentials, readKubeconfig } from "../credentials.ts";
import { apiServerUrl } from "../kubernetes/client.ts";
import { describeProxy, proxyFor } from "../net/proxy.ts";
import { inspectTls, isTlsError, requiresClientCertificate, tlsOptionsOf } from "../net/sockets.ts";
import { ProgramError, type ProgramOptions, runProgram } from "../process.ts";
import type {
  ApplyOptions,
  Disk,
  Image,
  KubernetesUpgrade,
  MachineFacts,
  MachineStatus,
  NetworkLink,
  Probe,
  ResetOptions,
  SnapshotFile,
  TalosClient,
} from "./api.ts";
import { ReadBatcher } from "./batch.ts";
import {
  type OsSettingKind,
  readApiServerState,
  readComponentErrors,
  readComponentFailures,
  readControlPlaneContainers,
  readDiagnostics,
  readOsSettings,
} from "./diagnostics.ts";
import { findControllerFailures } from "./logs.ts";
import {
  configsIn,
  type DiscoveredVolume,
  describePhysicalDisks,
  type ExtensionSpec,
  type Link,
  parseServerArch,
  perNode,
  readDiskContents,
  readEtcdMembers,
  readEtcdStatuses,
  readHardwareIds,
  readInstallation,
  readListing,
  readLongListing,
  readPartitions,
  readResources,
  readServices,
  readUsage,
  readVersions,
  required,
  type SystemInformation,
  schematicIn,
  schematicTextIn,
  selectLog,
  selectResources,
  selectRows,
  toClientError,
} from "./talosctl-output.ts";

const talosPort = 50000;
const hourInSeconds = 3600;

/** Returns the URL of a machine's Talos API. */
export const talosApiUrl = (address: string) => `https://${hostPort(address, talosPort)}`;

interface CallOptions extends Pick<ProgramOptions, "timeout" | "onLine" | "signal"> {
  /** What talosctl reads as /dev/stdin. */
  readonly input?: string;
  /** The control plane node that forwards the call. The default is the first address. */
  readonly through?: string;
}

/** A Talos client that starts talosctl for its requests. Failures are `ClientError`s. */
export class Talosctl implements TalosClient {
  readonly #credentials: Credentials;
  readonly #signal: AbortSignal | undefined;
  readonly #batcher: ReadBatcher;
  #secureContext: SecureContext | undefined;

  /** @param controlPlane - The addresses through which concurrent reads may be sent together. */
  constructor(
    credentials: Credentials,
    signal?: AbortSignal,
    controlPlane: readonly string[] = [],
  ) {
    this.#batcher = new ReadBatcher(this, controlPlane);
    this.#credentials = credentials;
    this.#signal = signal;
  }

  /** Runs talosctl against configured nodes, and returns its standard output. */
  async call(addresses: string | readonly string[], args: Arguments, options: CallOptions = {}) {
    const nodes = [addresses].flat();
    const target = argv`--nodes ${nodes.join(",")} --endpoints ${options.through ?? nodes[0] ?? ""}`;
    const talosconfig = {
      context: "phoebe",
      contexts: { phoebe: { endpoints: [], ...this.#credentials } },
    };
    return this.#run(argv`${args} ${target} --talosconfig /dev/fd/3`, options, [
      JSON.stringify(talosconfig),
    ]);
  }

  /** Runs talosctl against a machine in maintenance mode. */
  async maintenance(address: string, args: Arguments, options: CallOptions = {}) {
    return this.#run(argv`${args} --nodes ${address} --insecure`, options, []);
  }

  async #run(args: Arguments, options: CallOptions, files: string[]) {
    const { input = "", timeout = 20, onLine } = options;
    const signals = [this.#signal, options.signal].filter((each) => each !== undefined);
    try {
      return await runProgram("talosctl", args, {
        timeout,
        onLine,
        signal: signals.length > 1 ? AbortSignal.any(signals) : signals[0],
        inputs: [input, ...files],
        reopensInput: true,
      });
    } catch (error) {
      throw error instanceof ProgramError ? toClientError(error.message) : error;
    }
  }

  /** Lists the Talos resources of a type on configured nodes. */
  async get<T>(addresses: string | readonly string[], type: string, options?: CallOptions) {
    const args = argv`get ${type} -o json`;
    const [first, ...others] = [addresses].flat();
    const output =
      first && others.length === 0 && !options
        ? this.#batcher.read(first, args, selectResources)
        : this.call(addresses, args, options);
    return readResources<T>(await output, type);
  }

  /** Reads Talos resources from a machine in maintenance mode. */
  async getInMaintenance<T>(address: string, type: string, id?: string) {
    return readResources<T>(await this.maintenance(address, argv`get ${type} ${id} -o json`), type);
  }

  #getIn<T>(state: "configured" | "maintenance", address: string, type: string) {
    if (state === "configured") return this.get<T>(address, type);
    return this.getInMaintenance<T>(address, type);
  }

  /** An administrator's credentials for Kubernetes, issued by a control plane node. */
  async kubernetesCredentials(address: string): Promise<Credentials> {
    return readKubeconfig(await this.call(address, argv`kubeconfig --merge=false -`));
  }

  async probe(address: string): Promise<Probe> {
    if (this.proxyTo(address)?.startsWith("socks5h:"))
      throw new UserError("talosctl does not support socks5h://. Use socks5:// in HTTPS_PROXY.");

    // A probe sends no data, so it needs no post-quantum key exchange, which would triple its cost.
    const ecdhCurve = "X25519:P-256";
    this.#secureContext ??= createSecureContext({ ...tlsOptionsOf(this.#credentials), ecdhCurve });
    const tls = { secureContext: this.#secureContext, ALPNProtocols: ["h2"] };
    // The result only decides how talosctl, which verifies the certificate itself, is called.
    return inspectTls(new URL(talosApiUrl(address)), 2000, tls).then(
      ({ isTrusted }) => (isTrusted ? "trusted" : "untrusted"),
      (error) => (isTlsError(error) ? "untrusted" : "unreachable"),
    );
  }

  proxyTo(address: string) {
    const proxy = proxyFor(new URL(talosApiUrl(address)));
    return proxy && describeProxy(proxy);
  }

  async systemStates(addresses: readonly string[]) {
    const [configs, extensions, versions] = await Promise.all([
      this.get<string>(addresses, "machineconfig"),
      this.get<ExtensionSpec>(addresses, "extensions"),
      this.call(addresses, argv`version`).then(readVersions),
    ]);
    return perNode(addresses, (forNode) => ({
      ...configsIn(forNode(configs)),
      schematicId: schematicIn(forNode(extensions)),
      reportedSchematic: schematicTextIn(forNode(extensions)),
      talosVersion: required(forNode(versions)[0], "Talos version").version,
    }));
  }

  async configs(address: string) {
    return configsIn(await this.get<string>(address, "machineconfig"));
  }

  async hostname(address: string, through?: string) {
    const [status] = await this.get<{ hostname?: string }>(address, "hostname", {
      through,
      timeout: 10,
    });
    return required(status?.spec.hostname, "hostname").toLowerCase();
  }

  async bootId(address: string) {
    const bootId = await this.call(address, argv`read /proc/sys/kernel/random/boot_id`);
    return required(oneLine(bootId), "boot ID");
  }

  async machineStatuses(addresses: readonly string[], through?: string) {
    type Spec = { stage: string; status?: Partial<MachineStatus> };
    const statuses = await this.get<Spec>(
      addresses,
      "machinestatus",
      through ? { through } : undefined,
    );
    return perNode(addresses, (forNode) => {
      const { stage, status } = required(forNode(statuses)[0], "machine status").spec;
      return { stage, unmetConditions: status?.unmetConditions ?? [] };
    });
  }

  async services(address: string) {
    const services = readServices(await this.#batcher.read(address, argv`service`, selectRows));
    required(services[0], "services");
    return services;
  }

  // Talos creates a service's resource when the service starts, and destroys it when it stops.
  async serviceStarts(address: string) {
    const services = await this.get(address, "services");
    return Object.fromEntries(
      services.map(({ metadata }) => [metadata.id, metadata.created ?? ""]),
    );
  }

  async timeServerError(address: string) {
    const query = (server: string) =>
      this.call(address, argv`time --check ${server}`).then(
        () => undefined,
        (error: Error) => {
          const [reason] = /error (querying|validating) [NP]TP .*/.exec(error.message) ?? [];
          if (!reason) throw error;
          return reason;
        },
      );
    // Without `--check`, Talos asks the config's first server or its default, and none from DHCP.
    const [status] = await this.get<{ timeServers?: string[] }>(address, "timeservers");
    const servers = status?.spec.timeServers ?? [];
    required(servers.length > 0, "time server");
    const errors = await Promise.all(servers.map(query));
    return errors.includes(undefined) ? undefined : errors[0];
  }

  async platform(address: string) {
    const [metadata] = await this.get<{ platform?: string }>(address, "platformmetadata");
    if (metadata?.spec.platform) return metadata.spec.platform;
    // The resource is missing until the platform's metadata service has answered.
    const commandLine = await this.call(address, argv`read /proc/cmdline`);
    return required(/\btalos\.platform=(\S+)/.exec(commandLine)?.[1], "platform");
  }

  async usesSecureBoot(address: string) {
    type Spec = { secureBoot?: boolean; pcrSigningKeyFingerprint?: string };
    const [state] = await this.get<Spec>(address, "securitystate");
    return Boolean(state?.spec.secureBoot || state?.spec.pcrSigningKeyFingerprint);
  }

  async architecture(address: string, state: "configured" | "maintenance") {
    const output =
      state === "configured"
        ? await this.call(address, argv`version`)
        : await this.maintenance(address, argv`version`);
    return parseServerArch(output);
  }

  async kernelBoot(address: string) {
    const [[kernel], [security]] = await Promise.all([
      this.get<{ cmdline?: string }>(address, "cmdline").catch(ifAbsent(/not registered/, [])),
      this.get<{ bootedWithUKI?: boolean }>(address, "securitystate"),
    ]);
    // Talos has the resource since v1.11.
    const commandLine =
      kernel?.spec.cmdline ?? (await this.call(address, argv`read /proc/cmdline`));
    return {
      commandLine: required(commandLine.trim(), "kernel command line"),
      bootedWithUki: security?.spec.bootedWithUKI === true,
    };
  }

  async runningSchematic(address: string) {
    return schematicTextIn(await this.get<ExtensionSpec>(address, "extensions")) ?? "";
  }

  async pendingInstallation(address: string) {
    type Spec = { phase?: string; error?: string };
    const [status] = await this.get<Spec>(address, "unattendedinstallstatuses").catch(
      ifAbsent(/not registered/, []),
    );
    return status && status.spec.phase !== "installed"
      ? { error: status.spec.error || undefined }
      : undefined;
  }

  async hardwareIds(address: string, state: "configured" | "maintenance") {
    const [links, [system]] = await Promise.all([
      this.#getIn<Link>(state, address, "links"),
      this.#getIn<SystemInformation>(state, address, "systeminformation"),
    ]);
    required(links[0], "network links");
    return readHardwareIds(
      links.map(({ spec }) => spec),
      system?.spec,
    );
  }

  async disks(address: string) {
    const disks = (await this.get<Disk>(address, "disks")).map(({ spec }) => spec);
    return describePhysicalDisks(disks);
  }

  async systemDisk(address: string) {
    const [[system], disks] = await Promise.all([
      this.get<{ diskID?: string }>(address, "systemdisk"),
      this.get<Disk>(address, "disks"),
    ]);
    return disks.find(({ metadata }) => metadata.id === system?.spec.diskID)?.spec;
  }

  async partitions(address: string) {
    const partitions = readPartitions(await this.get(address, "volumestatus"));
    required(
      partitions.find(({ label }) => label === "STATE"),
      "STATE partition",
    );
    return partitions;
  }

  async listFiles(address: string, path: string) {
    return this.call(address, argv`list --long ${path}`).then(
      readLongListing,
      ifMissing(undefined),
    );
  }

  async diskUsage(address: string, path: string) {
    return readUsage(await this.call(address, argv`usage --all ${path}`, { timeout: 10 }));
  }

  async staticPods(address: string) {
    type Spec = {
      metadata: { name: string; namespace?: string; annotations?: Record<string, string> };
    };
    return (await this.get<Spec>(address, "staticpods")).map(({ spec }) => {
      const { name, namespace = "default", annotations = {} } = spec.metadata;
      const versions = Object.entries(annotations).filter(([key]) =>
        /^talos\.dev\/.*-version$/.test(key),
      );
      return { namespace, name, versions: Object.fromEntries(versions) };
    });
  }

  async sandboxImage(address: string) {
    const table = await this.call(address, argv`containers --kubernetes`);
    return /(\S+) +\d+ +SANDBOX_READY *$/m.exec(table)?.[1];
  }

  async hasKubeletCertificate(address: string) {
    const output = await this.call(address, argv`list /var/lib/kubelet/pki`).catch(ifMissing(""));
    return readListing(output).includes("kubelet-client-current.pem");
  }

  async discoveredControlPlane(address: string) {
    type Spec = { hostname?: string; machineType?: string; addresses?: string[] };
    return (await this.get<Spec>(address, "members"))
      .filter(({ spec }) => spec.machineType === "controlplane")
      .map(({ spec }) => ({ hostname: spec.hostname ?? "", addresses: spec.addresses ?? [] }));
  }

  async hasEtcdData(address: string) {
    const names = readListing(await this.call(address, argv`list /var/lib/etcd`));
    required(names.includes("."), "etcd directory");
    return names.some((name) => name !== ".");
  }

  async etcdMembers(address: string) {
    const members = readEtcdMembers(await this.call(address, argv`etcd members`));
    required(members[0], "etcd members");
    return members;
  }

  async etcdStatuses(addresses: readonly string[], through: string) {
    const rows = readEtcdStatuses(await this.call(addresses, argv`etcd status`, { through }));
    return perNode(addresses, (forNode) => required(forNode(rows)[0], "etcd status").status);
  }

  async snapshotEtcd(address: string, file: string) {
    await this.call(address, argv`etcd snapshot ${file}`, { timeout: hourInSeconds / 2 });
  }

  async copyEtcdDatabase(address: string, file: string) {
    const folder = mkdtempSync(`${file}.`);
    try {
      await this.call(address, argv`copy /var/lib/etcd/member/snap/db ${folder}`, {
        timeout: hourInSeconds,
      });
      renameSync(`${folder}/db`, file);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  }

  /** Reads the status of the node's volumes, kernel modules or sysctls. */
  osSettings(address: string, kinds: OsSettingKind[]) {
    return readOsSettings(this, address, kinds);
  }

  componentFailures(address: string, role: "controlplane" | "worker") {
    return readComponentFailures(this, address, role);
  }

  componentErrors(address: string, role: "controlplane" | "worker") {
    return readComponentErrors(this, address, role);
  }

  diagnostics(address: string) {
    return readDiagnostics(this, address);
  }

  async controllerFailures(address: string) {
    const args = argv`logs controller-runtime --tail=5000`;
    return findControllerFailures(await this.#batcher.read(address, args, selectLog));
  }

  controlPlaneContainers(address: string) {
    return readControlPlaneContainers(this, address);
  }

  apiServerState(address: string) {
    return readApiServerState(this, address);
  }

  async maintenanceStage(address: string) {
    try {
      const [status] = await this.getInMaintenance<{ stage?: string }>(address, "machinestatus");
      return required(status?.spec.stage, "machine status");
    } catch (error) {
      // A configured machine closes the connection, and talosctl may not get to read why.
      const wasClosed =
        failedAs(error, "unavailable") &&
        /broken pipe|connection reset|\bEOF\b/.test((error as Error).message);
      if (wasClosed && (await requiresClientCertificate(new URL(talosApiUrl(address)), 2000)))
        throw new ClientError("untrusted", `${address} requires a client certificate`);
      throw error;
    }
  }

  async machineFacts(address: string): Promise<MachineFacts> {
    const specs = async <T>(type: string) =>
      (await this.getInMaintenance<T>(address, type)).map(({ spec }) => spec);
    const [links, addresses, [security], [metadata], extensions, memory, [version]] =
      await Promise.all([
        this.links(address, "maintenance"),
        this.addresses(address, "maintenance"),
        specs<{ secureBoot?: boolean }>("securitystate"),
        specs<{ platform?: string }>("platformmetadata"),
        specs<{ metadata: { name: string; extraInfo?: string } }>("extensions"),
        specs<{ sizeMiB?: number }>("memorymodules"),
        specs<{ version?: string }>("version"),
      ]);
    const schematic = extensions.find(({ metadata }) => metadata.name === "schematic");
    return {
      links,
      addresses,
      secureBoot: security?.secureBoot ?? false,
      talosVersion: version?.version ?? "",
      platform: metadata?.platform ?? "",
      schematic: schematic?.metadata.extraInfo ?? "",
      memoryMebibytes: memory.reduce((sum, { sizeMiB = 0 }) => sum + sizeMiB, 0),
    };
  }

  async links(address: string, state: "configured" | "maintenance") {
    const links = await this.#getIn<Omit<NetworkLink, "id">>(state, address, "links");
    required(links[0], "network links");
    return links.map(({ metadata, spec }) => ({ ...spec, id: metadata.id }));
  }

  async addresses(address: string, state: "configured" | "maintenance") {
    const all = await this.#getIn<{ address: string; scope?: string }>(state, address, "addresses");
    return all.filter(({ spec }) => spec.scope === "global").map(({ spec }) => spec.address);
  }

  async blockDevices(address: string, state: "configured" | "maintenance") {
    return (await this.#getIn<Disk>(state, address, "disks")).map(({ spec }) => spec);
  }

  async diskContents(address: string, state: "configured" | "maintenance") {
    return readDiskContents(await this.#getIn(state, address, "discoveredvolumes"));
  }

  async existingInstallation(address: string) {
    type Status = { phase?: string; parentLocation?: string };
    const [meta] = await this.getInMaintenance<Status>(address, "volumestatus", "META");
    if (meta?.spec.phase === "missing") return undefined;
    required(meta?.spec.phase === "ready", "META partition");

    const volumes = await this.getInMaintenance<DiscoveredVolume>(address, "discoveredvolumes");
    const [version] = await this.getInMaintenance<{ version?: string }>(address, "version");
    const found = readInstallation(volumes, required(version?.spec.version, "Talos version"));
    // Other disks may have partitions with the same labels.
    return { ...found, disk: meta?.spec.parentLocation?.replace("/dev/", "") ?? found.disk };
  }

  /**
   * Sends a machine config. Discards talosctl's output, because a dry run prints a diff that
   * contains secrets.
   */
  async applyConfig(address: string, config: string, options: ApplyOptions) {
    const args = argv`apply-config --file /dev/stdin`;
    const call = { input: config, timeout: options.mode === "try" ? 15 : 60 };
    if (options.mode === "maintenance") {
      await this.maintenance(address, args, call);
      return;
    }
    const flag =
      options.mode === "try"
        ? argv`--timeout=${options.timeoutSeconds}s`
        : options.dryRun && argv`--dry-run`;
    await this.call(address, argv`${args} ${flag} --mode=${options.mode}`, call);
  }

  validateConfig(address: string, config: string) {
    return this.applyConfig(address, config, { mode: "staged", dryRun: true });
  }

  async pullImage(address: string, { reference, namespace }: Image) {
    await this.call(address, argv`image pull --namespace ${namespace} ${reference}`, {
      timeout: hourInSeconds,
    });
  }

  async install(address: string, image: string) {
    const args = argv`upgrade --image ${image} --drain=false --wait=false --no-reboot`;
    try {
      await this.call(address, args, { timeout: hourInSeconds });
      return true;
    } catch (error) {
      if ((error as Error).message.includes("unknown flag: --no-reboot")) return false;
      throw withoutInstallerLog(error, address);
    }
  }

  async upgrade(address: string, image: string, how: { kexec: boolean; force: boolean }) {
    const flags = [!how.kexec && argv`--reboot-mode=powercycle`, how.force && argv`--force`];
    const args = argv`upgrade --image ${image} --drain=false --wait=false ${flags}`;
    await this.call(address, args, { timeout: hourInSeconds }).catch((error) => {
      throw withoutInstallerLog(error, address);
    });
  }

  async reboot(address: string, { kexec } = { kexec: true }) {
    await this.call(address, argv`reboot --wait=false ${!kexec && argv`--mode=powercycle`}`);
  }

  async restartKubelet(address: string) {
    await this.call(address, argv`service kubelet restart`);
  }

  async reset(address: string, { partitions, graceful }: ResetOptions) {
    // Without any label, talosctl would wipe the whole disk.
    required(partitions[0], "partitions");
    const labels = partitions.map(({ label }) => argv`--system-labels-to-wipe=${label}`);
    const args = argv`reset --graceful=${String(graceful)} --reboot --wait=false ${labels}`;
    await this.call(address, args);
  }

  async bootstrap(address: string, snapshot?: SnapshotFile) {
    const args =
      snapshot &&
      argv`--recover-from=${snapshot.path} --recover-skip-hash-check=${String(!snapshot.hasChecksum)}`;
    const options = { timeout: snapshot && hourInSeconds };
    await this.call(address, argv`bootstrap ${args}`, options).catch((error: Error) => {
      // "rejected" tells the caller that etcd was not started, so that a retry is safe.
      throw /connection refused/.test(error.message)
        ? new ClientError("rejected", error.message)
        : error;
    });
  }

  async disarmEtcdAlarms(address: string) {
    await this.call(address, argv`etcd alarm disarm`);
  }

  async removeEtcdMember(address: string, memberId: string) {
    await this.call(address, argv`etcd remove-member ${memberId}`);
  }

  async upgradeKubernetes(
    address: string,
    { from, to, repositories, onProgress, signal }: KubernetesUpgrade,
  ) {
    const flags = [
      argv`--from=${from} --to=${to}`,
      // Use the node's own API server: the cluster's endpoint may depend on workloads.
      argv`--endpoint=${apiServerUrl(address)}`,
      argv`--upgrade-kubelet=false --with-docs=false --with-examples=false`,
      // By default, talosctl deletes the objects of manifests that have left the machine config.
      argv`--manifests-no-prune`,
      Object.entries(repositories).map(([component, image]) => imageFlag(component, image)),
    ];
    const args = argv`upgrade-k8s ${flags}`;
    // Between its progress lines, talosctl prints manifests, which may hold Secrets.
    const onLine = (line: string) => {
      if (/^( ?[<>] |[a-z])/.test(line) && !/secret|token/i.test(line)) onProgress(line.trim());
    };
    await this.call(address, args, { timeout: 4 * hourInSeconds, onLine, signal });
  }
}

/**
 * Reduces the error of a failed installer to the installer's last line, which has the cause.
 * talosctl relays the whole log, each line after the node's address, and then the exit code.
 */
function withoutInstallerLog(error: unknown, address: string): unknown {
  if (!(error instanceof ClientError)) return error;
  const lines = error.message.split(`${address}: `);
  const cause = lines[lines.findIndex((line) => /^Exit code: [1-9]/.test(line)) - 1]?.trim();
  return cause ? new ClientError(error.kind, `the installer failed: ${cause}`) : error;
}

function imageFlag(component: string, repository: string): Arguments {
  const flag = {
    "kube-apiserver": argv`--apiserver-image=${repository}`,
    "kube-controller-manager": argv`--controller-manager-image=${repository}`,
    "kube-scheduler": argv`--scheduler-image=${repository}`,
    "kube-proxy": argv`--proxy-image=${repository}`,
    kubelet: argv`--kubelet-image=${repository}`,
  }[component];
  if (!flag) throw new Error(`talosctl has no flag for the image of ${component}`);
  return flag;
}

/**
 * Returns a `catch` handler that returns `empty` if the error message matches `pattern`, and
 * rethrows any other error.
 */
function ifAbsent<T>(pattern: RegExp, empty: T) {
  return (error: Error) => {
    if (pattern.test(error.message)) return empty;
    throw error;
  };
}

/**
 * Like `ifAbsent`, for a path that does not exist. While machined is down, "no such file" is about
 * its socket. And an entry that vanishes during a listing is reported as "error reading file".
 */
const ifMissing = <T>(empty: T) =>
  ifAbsent(/^(?!.*error reading file).*\blstat .*: no such file/, empty);
