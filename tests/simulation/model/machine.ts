/** One fake machine: its disk, its boot sequence and its services. */

import type { Image as ContainerImage, NetworkLink } from "../../../lib/clients/talos/api.ts";
import { subnetContains } from "../../../lib/util/address.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import { memoize } from "../../../lib/util/memoize.ts";
import { isOlder } from "../../../lib/util/versions.ts";
import type { Cluster } from "./cluster.ts";
import { Controllers } from "./controllers.ts";
import { Disks, pathOf } from "./disks.ts";
import { type Card, Extensions } from "./extensions.ts";
import type { Json, MachineConfig } from "./machine-config.ts";
import { deadServer, type Harm, harmfulSchematic, virtualIp } from "./machine-config.ts";
import { Network } from "./network.ts";
import { Lagging, type Timer } from "./scheduler.ts";
import { grubArgumentsFor, imageArgumentsOf } from "./schematics.ts";
import { Time } from "./time.ts";
import { Volumes } from "./volumes.ts";

const hasEtcdControllers = memoize((version: string) => !isOlder(version, "v1.15.0"));

/** A `crashingExtension` that is never seen running. */
export const exitsAtOnce = { runSeconds: 0, periodSeconds: 5 };

/** A machine's boot stage. The Talos API answers in every stage but `down`. */
export type Stage =
  "down" | "maintenance" | "installing" | "booting" | "running" | "rebooting" | "resetting";

/** The injectable faults that affect one machine. */
export const machineFaults = [
  "powerOff",
  /** phoebe cannot reach the machine, but the other nodes can. */
  "unreachable",
  "etcdDown",
  "kubeletDown",
  "replicaFailed",
  /** A PodDisruptionBudget refuses evictions. */
  "drainBlocked",
  "pullFails",
  /** After an upgrade the machine starts its old Talos. */
  "upgradeFallsBack",
  "hangsOnReboot",
  "losesDiskOnReboot",
  "installFails",
  /** One of Talos's controllers fails a few times, and then recovers by itself. */
  "controllerHiccup",
] as const;
/** The name of a machine's fault. */
export type MachineFault = (typeof machineFaults)[number];

/** The causes that the fault `etcdDown` can have, and what etcd or Talos says about each. */
export const etcdErrors = {
  damaged: "wal: crc mismatch",
  diskError: "failed to open database: read /var/lib/etcd/member/snap/db: input/output error",
  diskFull: "failed to save Raft hard state and entries: no space left on device",
  clock: "Waiting for time sync",
  other: "listen tcp 0.0.0.0:2380: bind: address already in use",
  image: "Failed to run pre stage: failed to pull image",
};

/** Identifies a Talos image. */
export interface Image {
  readonly talosVersion: string;
  readonly schematicId: string;
}

/** Returns the reference of an image's installer. */
export const installerOf = ({ schematicId, talosVersion }: Image) =>
  `factory.talos.dev/metal-installer/${schematicId}:${talosVersion}`;

/** The inverse of `installerOf`. */
export function parseInstaller(installer: string): Image {
  const [, schematicId = "", talosVersion = ""] = /(\w+):(.*)$/.exec(installer) ?? [];
  return { talosVersion, schematicId };
}

/** A simulated Talos machine. Times are virtual seconds since the Unix epoch. */
export class Machine {
  readonly hostname: string;
  readonly address: string;
  /** If set, the machine answers at this address instead of `address` until it has a config. */
  dhcpAddress?: string;
  /** What it has besides `address` and its static addresses, such as a second DHCP lease. */
  otherAddresses: string[] = [];
  /** An address that the kubelet prefers to `address`, unless `validSubnets` is set. */
  vpnAddress?: string;
  /** When `cri` began to fail its health check, although it works. */
  criFailsSince?: number;
  /** Its serial number. A test changes it to put other hardware at the address. */
  serial?: string;
  links: NetworkLink[] = [
    { id: "eth0", type: "ether", hardwareAddr: "02:00:00:00:00:01", linkState: true },
  ];
  /** The MTU of eth0. Talos sets it while the config has one, and only a boot resets it. */
  mtu = 1500;
  /** How many further pods take up its room. They are not modeled, and no drain evicts them. */
  otherPods = 0;
  /** How long it takes to start a test pod. It starts one at a time. */
  podStartSeconds = 0.25;
  readonly network = new Network(this);
  readonly faults = new Set<MachineFault>();
  /** Why etcd is down during the fault `etcdDown`. */
  etcdDownCause: keyof typeof etcdErrors = "damaged";
  /** Since when it has had its config and intact data of etcd. `Infinity` while it has not. */
  dataIntactSince = Infinity;
  /** The time of the last injected fault or manual change. */
  faultedAt = 0;
  /** When it last became fully healthy. `Infinity` while it is unhealthy. */
  fullyHealthySince = Infinity;
  /** When its Node last became Ready. */
  readySince = Infinity;
  /** When its Node's Ready condition last changed. */
  readyChangedAt = 0;
  /** When it joined the cluster. */
  joinedSince = Infinity;

  stage: Stage = "maintenance";
  boots = 0;
  bootedAt = 0;
  /** The keys of the META partition. They are only lost with the whole disk. */
  readonly meta = new Map<number, string>();
  /** The running Talos image. */
  image: Image;
  architecture: "amd64" | "arm64" = "amd64";
  bootloader: "grub" | "sd-boot" = "grub";
  /** The arguments of the running kernel, besides Talos's defaults. */
  kernelArguments: string[] = [];
  /** The arguments in GRUB's config, if they are not those of the installed image. */
  grubArguments: string[] | undefined;
  /** What the fault `installFails` is: Talos finds no disk, or its installer starts and fails. */
  installFailure: "selector" | "installer" = "selector";
  /** Whether Talos waits for a reboot before it runs its installer again, as it does since 1.14.8. */
  hasGivenUpInstalling = false;
  /** Counts the upgrades that were installed. */
  installations = 0;
  readonly disks: Disks;
  readonly volumes: Volumes;
  /** The config in use. Undefined in maintenance mode. */
  active: MachineConfig | undefined;
  /** The config on the disk, which the next boot uses. */
  persisted: MachineConfig | undefined;
  /** The config at the last boot, which decides the settings that need a reboot. */
  bootConfig: MachineConfig | undefined;
  /** Whether Talos reports the persisted config. It does not between a boot and the next apply. */
  reportsPersisted = false;
  /** The timer that reverts a config applied in try mode. */
  pendingTry: Timer | undefined;
  /** Whether the machine belongs to another cluster, and so has a different CA. */
  isInOtherCluster = false;
  /** Which cluster's etcd data is on the disk, if any. */
  etcdData: "thisCluster" | "otherCluster" | undefined;
  isBootstrapping = false;
  hasKubeletCertificate = false;
  /** Whether a serving certificate of its kubelet was approved. The kubelet keeps it on the disk. */
  hasServingCertificate = false;
  /** Whether Talos has chosen an address for the kubelet. The choice lasts until the next boot. */
  hasChosenNodeIp = false;
  /** The directories that hold data. Those in /var/mnt/media are on the second disk. */
  volumePaths: string[] = [];
  /** The `volumePaths` that an accepted reset is about to destroy. */
  doomedPaths: string[] = [];
  /** Counts how often EPHEMERAL was erased. */
  erasures = 0;
  /** When its system disk last failed. */
  diskLostAt = 0;
  /** Whether the node was drained and has not been uncordoned since. */
  isDrained = false;
  /** Counts how often its Node was uncordoned. */
  uncordons = 0;

  // A `Lagging` value changes with a delay: `follow(target, seconds)` sets it within that time.

  /** The config that Talos's controllers have acted on. */
  readonly reconciledConfig: Lagging<MachineConfig | undefined>;
  /** The config from which the kubelet last started the static pods. */
  readonly staticPodConfig: Lagging<MachineConfig | undefined>;
  /** Whether etcd is up. The next two say the same of the kubelet and the API server. */
  readonly etcd: Lagging<boolean>;
  readonly kubelet: Lagging<boolean>;
  readonly apiServer: Lagging<boolean>;
  /** The Node's Ready condition, which lags behind the kubelet's state. */
  readonly reportedReady: Lagging<boolean>;
  /** Whether Talos has the diagnostic `kubelet-csr`, which takes over a minute to appear. */
  readonly reportsPendingCertificate: Lagging<boolean>;
  readonly mayJoinEtcd: Lagging<boolean>;
  readonly replicaSynced: Lagging<boolean>;
  /** What its `harm` has broken by now. A reboot heals that for a moment. */
  readonly damage: Lagging<Harm["breaks"] | undefined>;
  readonly extensions: Extensions;
  readonly time: Time;
  /** The maker of its graphics card, if it has one. */
  card: Card | undefined;
  /** Whether a device plugin offers that card as a resource. Pods may also use /dev/dri or DRA. */
  hasPlugin = true;
  /** Whether the card's driver loads, and does not take the card. */
  driverFails: ((machine: Machine) => boolean) | undefined;
  /** The parameters of each loaded kernel module. */
  modules = new Map<string, readonly string[]>();
  /** The extensions' services that have started, each with its document as text, and the time. */
  started = new Map<string, { readonly config: string; readonly at: number }>();
  /** How long its next shutdown waits for the service of ZFS. */
  shutdownSeconds = 0;
  /** An extension's service that runs for `runSeconds` of every `periodSeconds` after a boot. */
  crashingExtension: { runSeconds: number; periodSeconds: number } | undefined;
  readonly controllers: Controllers;
  /** Counts the restarts of the kubelet, of etcd and of the static pods. */
  readonly starts = { kubelet: 0, etcd: 0, pods: 0 };
  /** When each of them last started. */
  readonly startedAt = { kubelet: 0, etcd: 0, pods: 0 };

  readonly #cluster: Cluster;
  /** The pulled images, as `namespace reference`. */
  readonly #images = new Set<string>();
  readonly #specs: { kubelet?: string; etcd?: string; pods?: string } = {};
  #nextStage: Timer | undefined;
  #installed: Image | undefined;

  constructor(cluster: Cluster, hostname: string, address: string, image: Image) {
    const lagging = <T>(value: T) => new Lagging(value, cluster.scheduler, cluster.reconcile);
    this.#cluster = cluster;
    this.hostname = hostname;
    this.address = address;
    this.image = image;
    this.disks = new Disks(hostname, () => this.retryVolumes());
    this.volumes = new Volumes(cluster, this.disks);
    this.controllers = new Controllers(cluster, this);
    this.extensions = new Extensions(cluster, this);
    this.time = new Time(cluster, this);
    this.reconciledConfig = lagging<MachineConfig | undefined>(undefined);
    this.staticPodConfig = lagging<MachineConfig | undefined>(undefined);
    this.damage = lagging<Harm["breaks"] | undefined>(undefined);
    this.etcd = lagging(false);
    this.kubelet = lagging(false);
    this.apiServer = lagging(false);
    this.reportedReady = lagging(false);
    this.reportsPendingCertificate = lagging(false);
    this.mayJoinEtcd = lagging(false);
    this.replicaSynced = lagging(false);
  }

  /** The Talos image on the disk. Setting it writes or erases Talos's partitions, if necessary. */
  get installed(): Image | undefined {
    return this.#installed;
  }

  set installed(image: Image | undefined) {
    this.#installed = image;
    if (!image) this.disks.eraseTalos();
    else if (!this.disks.system) this.disks.installTalos(this.disks.get("system"));
  }

  /** False while the fault `losesDiskOnReboot` hides a disk. */
  get hasDataDisk(): boolean {
    return !this.disks.missing;
  }

  /** Whether its boot cannot go on until a volume is ready. Its API answers meanwhile. */
  get awaitsVolume(): boolean {
    return this.stage === "booting" && this.volumes.holdsBoot;
  }

  get hasMountedVar(): boolean {
    const isHeld = this.awaitsVolume || !!this.bootConfig?.breaks.boot;
    return this.runsServices || (isHeld && this.volumes.isReady("EPHEMERAL"));
  }

  /** The disk that a config would install Talos on. */
  installDiskFor({ machine }: MachineConfig) {
    const { all } = this.disks;
    return all.find((disk) => pathOf(disk) === machine.install.disk) ?? this.disks.get("system");
  }

  get bootId(): string {
    return `${this.hostname}-boot-${this.boots}`;
  }

  get isControlPlane(): boolean {
    return this.active?.role === "controlplane";
  }

  /** Whether it is a worker that has not rebooted since etcd was restored. */
  get awaitsRestore(): boolean {
    return !this.isControlPlane && this.bootedAt < this.#cluster.restoredAt;
  }

  /** Whether a reboot or reset has begun. The machine's services still answer meanwhile. */
  get isShuttingDown(): boolean {
    return this.stage === "rebooting" || this.stage === "resetting";
  }

  get runsServices(): boolean {
    return (
      (this.stage === "running" || this.isShuttingDown) && this.bootConfig?.breaks.boot === false
    );
  }

  /** Its addresses, with their prefix lengths. */
  get addresses(): string[] {
    const virtual = this.#cluster.virtualIpHolder === this ? [`${virtualIp}/32`] : [];
    return [...this.network.cidrs, ...virtual];
  }

  get #matchesValidSubnets(): boolean {
    const subnets: string[] = this.active?.machine.kubelet?.nodeIP?.validSubnets ?? [];
    const contains = (subnet: string) =>
      this.addresses.some((cidr) => subnetContains(subnet, cidr.replace(/\/.*/, "")));
    return subnets.length === 0 || subnets.some(contains);
  }

  /** Talos ignores an address in the Service subnet, and then starts neither etcd nor the kubelet. */
  get lacksNodeIp(): boolean {
    const subnets: string[] = this.active?.documents[0].cluster.network?.serviceSubnets ?? [];
    return subnets.some((subnet) => subnetContains(subnet, this.address));
  }

  /** Whether its kubelet refuses TLS connections until a certificate is approved. */
  get awaitsServingCertificate(): boolean {
    const settings = this.reconciledConfig.value?.machine.kubelet?.extraConfig;
    return this.kubelet.value && !!settings?.serverTLSBootstrap && !this.hasServingCertificate;
  }

  /** Whether controllers manage its etcd, as they do since Talos 1.15. */
  get hasEtcdControllers(): boolean {
    return hasEtcdControllers(this.image.talosVersion);
  }

  /** The config that its etcd runs with. Up to Talos 1.14, only a boot changes that. */
  get etcdConfig(): MachineConfig | undefined {
    return (this.hasEtcdControllers && this.reconciledConfig.value) || this.bootConfig;
  }

  /** The parts that Talos restarts or reconfigures as soon as their settings arrive. */
  get liveParts() {
    const parts = ["kubelet", "pods", "network"] as const;
    return this.hasEtcdControllers ? ([...parts, "etcd"] as const) : parts;
  }

  /** Starts or stops etcd, and restarts it if its settings have changed. */
  reconcileEtcd(works: boolean): void {
    this.#reconcileService("etcd", this.etcd, this.etcdConfig, works);
  }

  get etcdCrashes(): boolean {
    const cannotStart = this.lacksNodeIp || this.time.isAwaited || !!this.etcdConfig?.breaks.etcd;
    return this.faults.has("etcdDown") || cannotStart;
  }

  /** Whether a node's entry with this address means this machine. */
  isAt(address: string): boolean {
    return address === this.address || this.network.has(address);
  }

  /** Whether phoebe can connect to the Talos API. */
  get isReachable(): boolean {
    const isBlocked = this.faults.has("unreachable") || this.active?.breaks.access;
    return this.stage !== "down" && !isBlocked && !this.network.hasStaleApi;
  }

  get isHealthy(): boolean {
    const controlPlane = !this.isControlPlane || (this.etcd.value && this.apiServer.value);
    return this.stage === "running" && this.kubelet.value && controlPlane;
  }

  get isBrokenByConfig(): boolean {
    const { active, bootConfig } = this;
    const ofEtcd = this.hasEtcdControllers ? active : bootConfig;
    const crashes = active?.breaks.kubelet || active?.breaks.apiServer || ofEtcd?.breaks.etcd;
    // While Talos cannot render new pods, it keeps the old ones, which may be broken, or none.
    const { renderedPods } = this.controllers;
    const isStuck = active?.cannotRenderPods || renderedPods !== this.reconciledConfig.value;
    const lacksPods = this.isControlPlane && isStuck && renderedPods?.breaks.apiServer !== false;
    return !!(crashes || lacksPods || bootConfig?.breaks.boot || this.awaitsVolume);
  }

  /** What its image or its config breaks, now or soon. */
  get harm(): Harm | undefined {
    if (this.image.schematicId === harmfulSchematic) return { breaks: "kubelet", seconds: 24 };
    return this.active?.harm;
  }

  /** The MTU that its active config gives eth0. */
  get configuredMtu(): number | undefined {
    const { active } = this;
    if (!active) return undefined;
    const links = [...active.ofKind("LinkConfig"), ...(active.machine.network?.interfaces ?? [])];
    return links.find((link) => (link.name ?? link.interface) === "eth0")?.mtu;
  }

  #reconcileDamage(): void {
    const harm = this.reconciledConfig.value && this.harm;
    this.damage.follow(harm?.breaks, harm?.seconds ?? 0);
  }

  hasImage({ namespace, reference }: ContainerImage): boolean {
    return this.#images.has(`${namespace} ${reference}`);
  }

  /** Why a request to a registry fails, if it does. */
  get registryError(): string | undefined {
    if (this.#cluster.strikes("pullFails", this)) return "registry unreachable";
    if (!this.active?.machine.network?.nameservers?.includes(deadServer)) return undefined;
    return "lookup registry.k8s.io on 127.0.0.53:53: server misbehaving";
  }

  /**
   * Why a pod's pull fails, if it does. A mirror named `private.` has a private CA, and containerd
   * reads the trusted roots only when it starts.
   */
  get podPullError(): string | undefined {
    const isUntrusted =
      this.active?.text.includes("https://private.") &&
      this.bootConfig?.ofKind("TrustedRootsConfig").length === 0;
    return isUntrusted ? "x509: certificate signed by unknown authority" : this.registryError;
  }

  /** Like Talos, it does not contact the registry for an image that it has. */
  pull(image: ContainerImage): void {
    if (!this.runsServices) throw new ClientError("unavailable", "cannot dial containerd.sock");
    if (this.hasImage(image)) return;
    const { registryError } = this;
    if (registryError) throw new ClientError("unavailable", registryError);
    if (this.#cluster.unpublishedImages.has(image.reference))
      throw new ClientError("unavailable", `error pulling image: ${image.reference}: not found`);
    this.#images.add(`${image.namespace} ${image.reference}`);
  }

  /** Whether another machine's new connection to this one's etcd arrives. */
  admits(peer: Machine): boolean {
    const isDropped =
      this.active?.dropsRouteTo(peer.address) ||
      peer.active?.dropsRouteTo(this.address) ||
      this.#cluster.partitions.separates("etcd link", this, peer);
    return this.stage !== "down" && !this.active?.blocksEtcd && !isDropped;
  }

  /** Whether its config does damage that no health check shows yet. */
  get hasHiddenDamage(): boolean {
    const isCutOff = this.#cluster.members.some(
      ({ machine: peer }) =>
        peer !== this && (this.active?.blocksEtcd || this.active?.dropsRouteTo(peer.address)),
    );
    return this.isControlPlane && (isCutOff || !!this.active?.cannotRenderPods);
  }

  /**
   * Whether Talos's check of its etcd fails, although etcd shows a leader. Two members can work
   * through one's connections, so that takes a firewall on both this member and the leader.
   */
  get failsEtcdCheck(): boolean {
    const leader = this.#cluster.members.find(({ machine }) => machine.etcd.value)?.machine;
    return leader !== this && !!this.active?.blocksEtcd && !!leader?.active?.blocksEtcd;
  }

  /** Whether Talos's health check of its etcd passes, which is a quorum read. */
  get isEtcdHealthy(): boolean {
    return this.etcd.value && this.#cluster.hasQuorum && !this.failsEtcdCheck;
  }

  /** Starts and stops the kubelet and the static pods. */
  reconcileServices(hasQuorum: boolean): void {
    const { runsServices } = this;
    this.reconciledConfig.follow(runsServices ? this.active : undefined, runsServices ? 1.3 : 0);

    this.mtu = this.configuredMtu ?? this.mtu;
    this.network.reconcile();
    this.time.reconcile();
    this.controllers.reconcile();
    this.extensions.reconcile();
    this.#reconcileDamage();

    const config = this.reconciledConfig.value;
    // Talos stops the old kubelet before it pulls the new one's image.
    const lacksImage = this.#cluster.unpublishedImages.has(config?.machine.kubelet?.image);
    this.hasChosenNodeIp = runsServices && (this.hasChosenNodeIp || this.#matchesValidSubnets);
    const hasAddress = this.hasChosenNodeIp && !this.lacksNodeIp;
    const refusesKernel = config?.changesKernelDefaults && this.bootConfig?.changesKernelDefaults;
    const isKubeletDown =
      this.faults.has("kubeletDown") ||
      this.time.isAwaited ||
      refusesKernel ||
      !hasAddress ||
      this.damage.value === "kubelet";
    const kubeletWorks = !!config && !lacksImage && !config.breaks.kubelet && !isKubeletDown;
    this.#reconcileService("kubelet", this.kubelet, config, kubeletWorks);
    const isPending = this.awaitsServingCertificate;
    this.reportsPendingCertificate.follow(isPending, isPending ? 100 : 0);

    // Static pods outlive the kubelet, but only the kubelet replaces them.
    if (!runsServices) this.staticPodConfig.follow(undefined, 0);
    else if (this.kubelet.value && this.isControlPlane)
      this.staticPodConfig.follow(this.controllers.renderedPods, 4);
    const pods = this.staticPodConfig.value;
    const apiServerWorks = !!pods && !pods.breaks.apiServer && this.etcd.value && hasQuorum;
    this.#reconcileService("pods", this.apiServer, pods, apiServerWorks);
    this.#trackHealth();
  }

  #trackHealth(): void {
    const [pods, config] = [this.staticPodConfig.value, this.reconciledConfig.value];
    const hasVolumes = this.hasDataDisk && !this.volumes.hasFailure;
    const isIntact =
      hasVolumes && !this.extensions.holdsBoot && !this.isBrokenByConfig && !config?.isIneffective;
    const isCurrent = !this.isControlPlane || pods?.specs.pods === config?.specs.pods;
    const isFullyHealthy = this.isHealthy && this.reportedReady.value && isCurrent && isIntact;
    const { now } = this.#cluster.scheduler;
    this.fullyHealthySince = isFullyHealthy ? Math.min(this.fullyHealthySince, now) : Infinity;
    const isDamaged = this.faults.has("etcdDown") && this.etcdDownCause === "damaged";
    const hasData = this.persisted && (!this.isControlPlane || (this.etcdData && !isDamaged));
    this.dataIntactSince = hasData ? Math.min(this.dataIntactSince, now) : Infinity;
    if (this.reportedReady.value === (this.readySince === Infinity)) this.readyChangedAt = now;
    this.readySince = this.reportedReady.value ? Math.min(this.readySince, now) : Infinity;
  }

  /** Updates whether a service is up, and restarts it if its part of the config has changed. */
  #reconcileService(
    name: "kubelet" | "etcd" | "pods",
    isUp: Lagging<boolean>,
    config: MachineConfig | undefined,
    works: boolean,
  ): void {
    if (this.#specs[name] !== config?.specs[name]) {
      this.#specs[name] = config?.specs[name];
      this.#restart(name, isUp);
    }
    isUp.follow(works, works ? 2 : 0);
  }

  #restart(name: "kubelet" | "etcd" | "pods", isUp: Lagging<boolean>): void {
    this.starts[name]++;
    this.startedAt[name] = this.#cluster.scheduler.now;
    isUp.follow(false, 0);
  }

  restartKubelet(): void {
    this.#restart("kubelet", this.kubelet);
  }

  /** Applies the first config in maintenance mode, and installs Talos unless it is on the disk. */
  configure(config: MachineConfig): void {
    this.#enter("maintenance", 0.5, () => {
      this.active = config;
      this.persisted = config;
      this.#enter("down", 0.5, () => (this.installed ? this.boot() : this.#install()));
    });
  }

  #install(): void {
    this.#enter("installing", 6, () => {
      if (this.#cluster.strikes("installFails", this)) {
        this.hasGivenUpInstalling =
          this.installFailure === "installer" && !isOlder(this.image.talosVersion, "v1.14.8");
        return this.hasGivenUpInstalling ? this.#enter("installing") : this.#install();
      }
      const disk = this.installDiskFor(this.active as MachineConfig);
      if (disk === this.disks.find("u-media")?.disk) this.#destroy(["u-media"]);
      this.disks.installTalos(disk);
      this.installed = parseInstaller(this.active?.machine.install.image);
      this.grubArguments = grubArgumentsFor(this.active, this.kernelArguments, true);
      this.reboot();
    });
  }

  /** Writes an upgrade to the disk, for the next boot. */
  install(image: Image): void {
    this.installations++;
    if (this.#cluster.strikes("upgradeFallsBack", this)) return;
    this.extensions.fallback = this.image;
    this.installed = image;
    const usesOldApi = isOlder(this.image.talosVersion, "v1.13.0");
    this.grubArguments = grubArgumentsFor(this.active, this.kernelArguments, usesOldApi);
  }

  apply(config: MachineConfig, mode: "no-reboot" | "staged"): void {
    this.#cancelTry();
    this.persisted = config;
    this.reportsPersisted = true;
    if (mode === "no-reboot") this.#activate(config);
    this.#cluster.reconcile();
  }

  /** Talos's try mode: changes only the active config, and reverts it after `seconds`. */
  try(config: MachineConfig, seconds: number): void {
    const previous = this.active;
    this.#cancelTry();
    this.#activate(config);
    this.pendingTry = this.#cluster.scheduler.after(seconds, () => {
      this.pendingTry = undefined;
      this.#activate(previous);
      this.#cluster.reconcile();
    });
    this.#cluster.reconcile();
  }

  #activate(config: MachineConfig | undefined): void {
    this.active = config;
    this.volumes.follow(config);
    this.#continueBoot();
  }

  /** Lets Talos try its volumes again, after a disk or the key server has come or gone. */
  retryVolumes(): void {
    const isOn = this.stage === "down" && !this.#nextStage && !this.faults.has("powerOff");
    if (isOn && this.volumes.stateError) this.powerCycle();
    this.volumes.retry();
    this.#continueBoot();
  }

  #continueBoot(): void {
    const isHeld = this.volumes.holdsBoot || this.bootConfig?.breaks.boot;
    if (this.stage === "booting" && !this.#nextStage && !isHeld)
      this.#enter("booting", 2, () => this.#enter("running"));
  }

  reboot(): void {
    this.#enter("rebooting", 3 + 2 * this.shutdownSeconds, () => this.powerCycle());
  }

  reset(labels: readonly string[]): void {
    this.doomedPaths = this.pathsDestroyedBy(labels);
    this.#enter("resetting", 3, () => {
      const etcdVolume = this.disks.find("ETCD") ? "ETCD" : "EPHEMERAL";
      this.#destroy(labels);
      if (labels.includes("STATE")) {
        this.persisted = undefined;
        this.joinedSince = Infinity;
      }
      if (labels.includes(etcdVolume)) {
        this.etcdData = undefined;
        if (this.isControlPlane) this.joinedSince = Infinity;
      }
      this.powerCycle();
    });
  }

  /** The `volumePaths` that cannot be read again once these partitions are erased. */
  pathsDestroyedBy(labels: readonly string[]): string[] {
    const media = this.active?.ofKind("UserVolumeConfig").find(({ name }) => name === "media");
    const isLocked = media?.encryption?.keys.every(({ lockToState }: Json) => lockToState);
    const losesMedia = labels.includes("u-media") || (isLocked && labels.includes("STATE"));
    return this.volumePaths.filter((path) =>
      path.startsWith("/var/mnt/media/") ? losesMedia : labels.includes("EPHEMERAL"),
    );
  }

  #destroy(labels: readonly string[]): void {
    const destroyed = this.pathsDestroyedBy(labels);
    this.volumePaths = this.volumePaths.filter((path) => !destroyed.includes(path));
    for (const label of labels) this.volumes.wipe(label);
    if (!labels.includes("EPHEMERAL")) return;
    this.erasures++;
    this.#images.clear();
    this.hasKubeletCertificate = false;
    this.hasServingCertificate = false;
  }

  wipe({ keepTalos }: { keepTalos: boolean }): void {
    if (!keepTalos) {
      this.#destroy(["STATE", "EPHEMERAL"]);
      this.diskLostAt = this.#cluster.scheduler.now;
      this.installed = undefined;
      this.meta.clear();
    }
    for (const label of ["STATE", "EPHEMERAL", "ETCD"]) this.volumes.wipe(label);
    this.persisted = undefined;
    this.etcdData = undefined;
    this.#images.clear();
    this.hasKubeletCertificate = false;
    this.joinedSince = Infinity;
    this.powerCycle();
  }

  /** Turns the machine off and boots it again, unless an injected fault prevents the boot. */
  powerCycle(): void {
    this.#cancelTry();
    this.isBootstrapping = false;
    this.hasGivenUpInstalling = false;
    this.doomedPaths = [];
    this.volumes.stop();
    this.#enter("down", this.#cluster.rebootSeconds, () => {
      if (!this.faults.has("powerOff") && !this.#cluster.strikes("hangsOnReboot", this))
        this.boot();
    });
  }

  boot(): void {
    if (!this.installed) this.persisted = undefined;
    this.boots++;
    this.disks.detect(this.#cluster.strikes("losesDiskOnReboot", this));
    this.volumes.boot(this.persisted);
    if (this.volumes.stateError) {
      this.#cluster.trace(`${this.hostname} cannot open STATE: ${this.volumes.stateError}`);
      this.#enter("down");
      return;
    }
    this.mtu = 1500;
    this.bootedAt = this.#cluster.scheduler.now;
    this.image = this.installed ?? this.image;
    const fromGrub = this.installed && this.bootloader === "grub" ? this.grubArguments : undefined;
    this.kernelArguments = fromGrub ?? imageArgumentsOf(this.image.schematicId);
    this.active = this.persisted;
    this.bootConfig = this.persisted;
    this.reportsPersisted = false;
    this.extensions.boot();
    this.time.boot();

    if (!this.active) this.#enter("maintenance");
    else if (this.active.breaks.boot || this.volumes.holdsBoot) this.#enter("booting");
    else this.#enter("booting", 2, () => this.#enter("running"));
  }

  #cancelTry(): void {
    if (this.pendingTry) this.pendingTry.action = undefined;
    this.pendingTry = undefined;
  }

  /** Enters a boot stage, and calls `next` after a random delay of up to `seconds`. */
  #enter(stage: Stage, seconds = 0, next?: () => void): void {
    const { scheduler } = this.#cluster;
    if (this.#nextStage) this.#nextStage.action = undefined;
    if (stage !== this.stage) this.#cluster.trace(`${this.hostname} is ${stage}`);
    this.stage = stage;
    this.#nextStage = next && scheduler.after(scheduler.randomBetween(seconds / 2, seconds), next);
    this.#cluster.reconcile();
  }
}
