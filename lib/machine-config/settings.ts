/**
 * Where Talos keeps each setting of a machine config, and what is true of it. No other code spells
 * out a path or a document's kind: it names a row, or asks for a fact about a path (`lookup.ts`).
 * `read.ts` reads a row's value from a config. Only the fields of a value that was read, such as an
 * encryption key's `slot`, are named where they are used. Example patches, in errors and in a new
 * stack, are written out too.
 *
 * A fact about a path also holds below it. Rows go from the general to the particular, and where
 * two state the same fact about a path, the later one wins. A setting without a row has no facts,
 * so an edit of it is expected to restart services and gets try mode.
 *
 * This file imports nothing, because the CI job that formats plans installs no packages.
 *
 * @see https://github.com/siderolabs/talos/tree/v1.14.1/pkg/machinery/config/types
 */

/** How a setting is written: as a key of the v1alpha1 document, or in a document of its own. */
export type Form = "legacy" | "document";

/** Dotted keys, without list indexes. In a key, `*` matches any text. */
type Paths = string | readonly string[];

/** Whether a fact holds. A form means that it is stated for that form only. */
type Holds = boolean | Form;

/** A row of the table. */
export interface Setting extends Facts {
  /** Its place in the v1alpha1 document, such as `machine.kubelet.image`. */
  readonly legacy?: Paths;
  /** Its place in another document. The first key is `kind` or `kind name`. */
  readonly document?: Paths;
  /** A change breaks a running cluster, and is refused. `immutable.ts` has the reasons. */
  readonly immutable?: Immutability;
  /** talosctl or phoebe generates it, so `forms.ts` must choose the form that the patches use. */
  readonly forms?: FormChoice;
  /** The document does not take the legacy key under the same name, so errors give its path. */
  readonly renamed?: true;
  /** What errors advise instead of the legacy key, if that is not simply the document's path. */
  readonly instead?: string;
  /** What Talos puts before the document's name to make the volume's ID. */
  readonly volumeIdPrefix?: string;
}

/** What can be asked about any path. */
export interface Facts {
  /**
   * Up to Talos 1.13, a change to any other legacy key needs a reboot.
   * Source: `CanApplyImmediate` in v1alpha1_runtime.go of Talos v1.13.3.
   */
  readonly appliedLive?: true;
  /**
   * Talos accepts a change, which takes effect only at the next boot. Sources: "Edit Machine
   * Configuration" in the documentation of Talos 1.13 and 1.14, the 1.14 release notes on CRI, and
   * v1alpha1_sequencer_tasks.go.
   */
  readonly readAtBoot?: {
    /** Additions take effect at once. */
    readonly unless?: "added";
    /** The last Talos minor version of which this is true. */
    readonly until?: string;
  };
  /** Only the installer reads it, so a running node is unaffected. */
  readonly forInstaller?: true;
  /**
   * A change restarts neither the kubelet nor a static pod, and leaves the network alone.
   * Source: the controllers that read the setting in Talos v1.13.3.
   */
  readonly restartsNothing?: Holds;
  /** A change may restart something, but cannot cut off the Talos API, so it needs no try mode. */
  readonly keepsConnections?: Holds;
  /** It is, or configures, a Kubernetes object that Talos deploys: see `bootstrap-manifests.ts`. */
  readonly manifest?: true;
  /** A change by hand is reverted only with consent, as is any that needs a reboot. */
  readonly protected?: Holds;
  /** A refusal does not show the value, and `phoebe import` keeps it out of patches. */
  readonly secret?: true;
  /** The node publishes the value, on its Node, in /proc or in a pod. A plan may show it. */
  readonly public?: Holds;
  /** Talos passes the legacy key's content on verbatim, so empty values in it count. */
  readonly freeForm?: true;
  /** The legacy key has an effect even if it is empty. This does not hold below it. */
  readonly countsIfEmpty?: true;
  /** If it is false, Talos accepts the legacy key beside the document. */
  readonly falseIsUnset?: true;
  /** It usually describes one machine, so `phoebe import` shares it only if several have it. */
  readonly hardware?: true;
  /** It is refused, wrong or useless on a worker, so `phoebe import` keeps it from future ones. */
  readonly forControlPlane?: Holds;
  /** The patch file that `phoebe import` puts it in. The default is `machine`. */
  readonly topic?: "network" | "storage" | "kubernetes";
}

interface Immutability {
  /** Setting or unsetting it is also a change. */
  readonly optional?: true;
  /** It may differ between the nodes of a cluster. */
  readonly perNode?: true;
  /** It is compared as PEM, and is too long for a message. */
  readonly certificate?: true;
  /** Its key in the secrets bundle, if the user may change it by naming that key. */
  readonly rotatable?: string;
}

/**
 * Talos refuses a config that has both a legacy and a document path of such a setting.
 *
 * @see `V1Alpha1ConflictValidate` in Talos's pkg/machinery
 */
interface FormChoice {
  /** The first Talos minor version that has the document. */
  readonly since: string;
  /** The keys and documents that talosctl generates. Defaults to each form's first path. */
  readonly generated?: Partial<Record<Form, readonly string[]>>;
  /** Paths of another setting that also select the form of this one. */
  readonly linked?: Partial<Record<Form, readonly string[]>>;
  /** talosctl does not generate it for workers. */
  readonly controlPlaneOnly?: true;
}

const table = {
  // Whole sections and families of documents

  machineSection: { legacy: "machine" },
  clusterSection: { legacy: "cluster", appliedLive: true, topic: "kubernetes" },
  kubernetes: {
    legacy: "cluster.*",
    document: "Kube*",
    keepsConnections: true,
    forControlPlane: true,
    topic: "kubernetes",
  },
  certificateAuthorities: {
    legacy: ["machine.ca", "machine.acceptedCAs", "cluster.acceptedCAs"],
    document: "*CAConfig",
    appliedLive: true,
    protected: true,
  },

  // The machine

  role: { legacy: "machine.type", immutable: { perNode: true } },
  machineToken: {
    legacy: "machine.token",
    immutable: { rotatable: "trustdinfo.token" },
    protected: true,
    secret: true,
  },
  talosCaCertificate: { legacy: "machine.ca.crt", immutable: { certificate: true } },
  talosApiNames: { legacy: "machine.certSANs", appliedLive: true },
  debug: { legacy: "debug", appliedLive: true },
  hostnameSource: {
    legacy: ["machine.network.hostname", "machine.features.stableHostname"],
    document: "HostnameConfig",
    forms: { since: "v1.12", generated: { legacy: ["machine.features.stableHostname"] } },
  },
  hostname: {
    legacy: "machine.network.hostname",
    document: "HostnameConfig.hostname",
    immutable: { perNode: true },
  },
  stableHostname: { legacy: "machine.features.stableHostname", falseIsUnset: true },
  automaticHostname: { document: "HostnameConfig.auto" },
  environment: { legacy: "machine.env", document: "EnvironmentConfig", readAtBoot: {} },
  files: { legacy: "machine.files", readAtBoot: {} },
  securityProfile: { document: "SecurityProfileConfig", readAtBoot: {} },
  extensionServiceFiles: {
    document: "ExtensionServiceConfig.configFiles.content",
    // A file can hold a password in any syntax: `MONITOR ups@host 1 user <password>`.
    secret: true,
  },
  time: {
    legacy: "machine.time",
    document: "TimeSyncConfig",
    appliedLive: true,
    keepsConnections: true,
  },
  logging: {
    legacy: "machine.logging",
    document: ["KmsgLogConfig", "EventSinkConfig"],
    appliedLive: true,
    restartsNothing: true,
  },
  watchdog: { document: "WatchdogTimerConfig", restartsNothing: true },

  // The installation

  install: {
    legacy: "machine.install",
    document: "UnattendedInstallConfig",
    forms: { since: "v1.14" },
    appliedLive: true,
    forInstaller: true,
    restartsNothing: true,
    public: "document",
    hardware: true,
  },
  installerImage: {
    legacy: "machine.install.image",
    document: "UnattendedInstallConfig.installer.image",
    public: true,
  },
  installDevice: {
    legacy: "machine.install.disk",
    instead: "installDisk in the stack file",
    public: true,
  },
  installDiskSelector: {
    legacy: "machine.install.diskSelector",
    document: "UnattendedInstallConfig.provisioning.diskSelector.match",
    instead: "installDisk in the stack file",
    countsIfEmpty: true,
  },
  installWipe: {
    legacy: "machine.install.wipe",
    document: "UnattendedInstallConfig.provisioning.wipe",
    renamed: true,
  },
  kernelArguments: {
    legacy: "machine.install.extraKernelArgs",
    instead: "customization.extraKernelArgs in the schematic",
  },
  systemExtensions: {
    legacy: "machine.install.extensions",
    instead: "customization.systemExtensions in the schematic",
  },

  // The kernel

  kernel: { legacy: "machine.kernel", appliedLive: true },
  kernelModules: {
    legacy: "machine.kernel.modules",
    document: "KernelModuleConfig",
    readAtBoot: { unless: "added" },
  },
  kernelModuleNames: {
    legacy: "machine.kernel.modules.name",
    document: "KernelModuleConfig.name",
    public: true,
  },
  // Those under `net` get try mode nevertheless.
  kernelParameters: {
    legacy: ["machine.sysctls", "machine.sysfs"],
    document: ["SysctlConfig", "SysfsConfig"],
    appliedLive: true,
    restartsNothing: true,
    public: true,
    freeForm: true,
  },
  sysctls: { legacy: "machine.sysctls", document: "SysctlConfig.params" },
  sysfs: { legacy: "machine.sysfs", document: "SysfsConfig.params" },

  // Disks and volumes

  storage: { document: ["*Disk*", "Filesystem*"], topic: "storage" },
  virtualDisks: { document: ["LVM*", "RAID*"], topic: "storage" },
  volumesAndGroups: {
    legacy: ["machine.disks", "machine.systemDiskEncryption"],
    document: "*Volume*Config",
    protected: true,
    hardware: true,
    topic: "storage",
  },
  volumes: { document: "*VolumeConfig", keepsConnections: true },
  userVolumes: { document: "UserVolumeConfig", volumeIdPrefix: "u-" },
  rawVolumes: { document: "RawVolumeConfig", volumeIdPrefix: "r-" },
  swapVolumes: { document: "SwapVolumeConfig", volumeIdPrefix: "s-" },
  existingVolumes: { document: "ExistingVolumeConfig", volumeIdPrefix: "e-" },
  dataVolumeNames: {
    legacy: "machine.disks.partitions.mountpoint",
    document: [
      "UserVolumeConfig.name",
      "RawVolumeConfig.name",
      "ExistingVolumeConfig.name",
      "ExternalVolumeConfig.name",
    ],
  },
  dataVolumeFilesystem: { document: "UserVolumeConfig.filesystem.type" },
  dataVolumeEncryption: {
    document: ["UserVolumeConfig.encryption.provider", "RawVolumeConfig.encryption.provider"],
  },
  volumeProvisioning: {
    document: [
      "VolumeConfig.provisioning",
      "UserVolumeConfig.provisioning",
      "RawVolumeConfig.provisioning",
      "SwapVolumeConfig.provisioning",
    ],
  },
  volumeEncryption: {
    legacy: "machine.systemDiskEncryption",
    document: "*VolumeConfig.encryption",
    readAtBoot: {},
  },
  volumeKeys: { document: "*VolumeConfig.encryption.keys" },
  volumeKeyTypes: {
    legacy: ["machine.systemDiskEncryption.*.keys.*", "machine.systemDiskEncryption.*.keys.*.*"],
    countsIfEmpty: true,
  },
  systemVolumeLayout: {
    legacy: "machine.systemDiskEncryption",
    document: ["VolumeConfig.encryption", "VolumeConfig.provisioning"],
  },
  stateEncryption: {
    legacy: "machine.systemDiskEncryption.state.provider",
    document: "VolumeConfig STATE.encryption.provider",
    immutable: { optional: true, perNode: true },
  },
  stateKeys: {
    legacy: "machine.systemDiskEncryption.state.keys",
    document: "VolumeConfig STATE.encryption.keys",
  },
  ephemeralEncryption: {
    legacy: "machine.systemDiskEncryption.ephemeral.provider",
    document: "VolumeConfig EPHEMERAL.encryption.provider",
    immutable: { optional: true, perNode: true },
  },
  ephemeralKeys: {
    legacy: "machine.systemDiskEncryption.ephemeral.keys",
    document: "VolumeConfig EPHEMERAL.encryption.keys",
  },

  // The container runtime

  registries: {
    legacy: "machine.registries",
    document: "Registry*",
    appliedLive: true,
    keepsConnections: true,
  },
  registryMirrors: { legacy: "machine.registries.mirrors.*", countsIfEmpty: true },
  registryAuth: {
    legacy: "machine.registries.config.*.auth",
    document: "RegistryAuthConfig",
    readAtBoot: { until: "v1.13" },
  },
  imageCache: { legacy: "machine.features.imageCache", appliedLive: true },
  imageSources: {
    document: ["ImageCacheConfig", "ImageVerificationConfig", "TrustedRootsConfig", "CRI*"],
  },
  runtimeSpec: { legacy: "machine.baseRuntimeSpecOverrides", freeForm: true },
  seccompProfiles: { legacy: "machine.seccompProfiles", appliedLive: true, keepsConnections: true },
  seccompProfileContent: { legacy: "machine.seccompProfiles.value", freeForm: true },

  // The kubelet and its Node

  kubelet: {
    legacy: "machine.kubelet",
    document: ["KubeletConfig", "KubeCredentialProviderConfig"],
    forms: { since: "v1.14" },
    appliedLive: true,
    keepsConnections: true,
    forControlPlane: false,
    topic: "kubernetes",
  },
  kubeletImage: { legacy: "machine.kubelet.image", document: "KubeletConfig.image", public: true },
  kubeletFlags: { legacy: "machine.kubelet.extraArgs", document: "KubeletConfig.extraArgs" },
  kubeletConfiguration: {
    legacy: "machine.kubelet.extraConfig",
    document: "KubeletConfig.config",
    renamed: true,
    freeForm: true,
  },
  kubeletFeatureGates: {
    legacy: "machine.kubelet.extraConfig.featureGates",
    document: "KubeletConfig.config.featureGates",
  },
  kubeletMounts: {
    legacy: "machine.kubelet.extraMounts",
    instead:
      "a UserVolumeConfig, which the kubelet sees at /var/mnt/<name> (KubeletConfig has no mounts)",
  },
  credentialProviders: {
    legacy: "machine.kubelet.credentialProviderConfig",
    document: "KubeCredentialProviderConfig",
    renamed: true,
    freeForm: true,
  },
  node: {
    legacy: [
      "machine.nodeLabels",
      "machine.nodeAnnotations",
      "machine.nodeTaints",
      "machine.kubelet.nodeIP",
      "machine.kubelet.registerWithFQDN",
      "machine.kubelet.skipNodeRegistration",
    ],
    document: "KubeNodeConfig",
    forms: {
      since: "v1.14",
      linked: {
        legacy: ["cluster.allowSchedulingOnControlPlanes", "cluster.allowSchedulingOnMasters"],
      },
    },
    appliedLive: true,
    keepsConnections: true,
    forControlPlane: false,
    topic: "kubernetes",
  },
  nodeLabels: {
    legacy: "machine.nodeLabels",
    document: "KubeNodeConfig.labels",
    renamed: true,
    restartsNothing: "legacy",
    public: true,
    freeForm: true,
    hardware: true,
  },
  nodeAnnotations: {
    legacy: "machine.nodeAnnotations",
    document: "KubeNodeConfig.annotations",
    renamed: true,
    restartsNothing: "legacy",
    freeForm: true,
    hardware: true,
  },
  nodeTaints: {
    legacy: "machine.nodeTaints",
    document: "KubeNodeConfig.taints",
    renamed: true,
    public: true,
    freeForm: true,
    hardware: true,
  },
  nodeIp: { legacy: "machine.kubelet.nodeIP", document: "KubeNodeConfig.nodeIP", renamed: true },
  nodeIpSubnets: {
    legacy: "machine.kubelet.nodeIP.validSubnets",
    document: "KubeNodeConfig.nodeIP.validSubnets",
  },
  registerWithFqdn: {
    legacy: "machine.kubelet.registerWithFQDN",
    document: "KubeNodeConfig.registerWithFQDN",
    renamed: true,
  },
  skipNodeRegistration: {
    legacy: "machine.kubelet.skipNodeRegistration",
    document: "KubeNodeConfig.skipNodeRegistration",
    renamed: true,
  },
  // The document form is the absence of the control plane's taint in `nodeTaints`.
  schedulingOnControlPlanes: {
    legacy: ["cluster.allowSchedulingOnControlPlanes", "cluster.allowSchedulingOnMasters"],
    instead: "allowSchedulingOnControlPlanes in the stack file",
  },
  staticPods: {
    legacy: "machine.pods",
    document: "KubeStaticPodConfig",
    appliedLive: true,
    keepsConnections: true,
    freeForm: true,
    forControlPlane: true,
    topic: "kubernetes",
  },
  talosApiAccess: {
    legacy: "machine.features.kubernetesTalosAPIAccess",
    document: "KubeTalosAPIAccessConfig",
    appliedLive: true,
    forControlPlane: true,
  },
  kubePrism: {
    legacy: "machine.features.kubePrism",
    document: "KubePrismConfig",
    forms: { since: "v1.14" },
    appliedLive: true,
    forControlPlane: false,
  },
  // The document enables KubePrism by being present.
  kubePrismEnabled: { legacy: "machine.features.kubePrism.enabled" },
  kubePrismPort: { legacy: "machine.features.kubePrism.port", document: "KubePrismConfig.port" },

  // The machine's network

  network: {
    legacy: "machine.network",
    document: [
      "HostnameConfig",
      "Network*",
      "ResolverConfig",
      "Rout*",
      "StaticHostConfig",
      "VRFConfig",
    ],
    appliedLive: true,
    topic: "network",
  },
  links: {
    legacy: "machine.network.interfaces",
    document: [
      "BondConfig",
      "BridgeConfig",
      "DHCP*",
      "DummyLinkConfig",
      "EthernetConfig",
      "Link*",
      "VLANConfig",
      "WireguardConfig",
    ],
    hardware: true,
    topic: "network",
  },
  linkTypes: {
    legacy: [
      "machine.network.interfaces.bond",
      "machine.network.interfaces.bridge",
      "machine.network.interfaces.wireguard",
      "machine.network.interfaces.deviceSelector",
    ],
    countsIfEmpty: true,
  },
  staticAddresses: {
    legacy: ["machine.network.interfaces.addresses", "machine.network.interfaces.vlans.addresses"],
    document: "*Config.addresses.address",
  },
  // The documents enable DHCP by being present.
  dhcp: {
    legacy: ["machine.network.interfaces.dhcp", "machine.network.interfaces.vlans.dhcp"],
    document: "DHCP*",
  },
  // DHCP runs on each physical link that is not configured, until a config has any of these.
  endsDefaultDhcp: {
    document: [
      "BondConfig",
      "BridgeConfig",
      "DHCP*",
      "DummyLinkConfig",
      "LinkConfig",
      "VethConfig",
      "VLANConfig",
      "VRFConfig",
      "WireguardConfig",
    ],
  },
  // Addresses that do not connect a node to its network.
  localAddresses: {
    document: [
      "LinkConfig lo.addresses.address",
      "DummyLinkConfig.addresses.address",
      "VethConfig.addresses.address",
      "WireguardConfig.addresses.address",
    ],
  },
  legacyLinks: { legacy: "machine.network.interfaces" },
  firewallDefault: { document: "NetworkDefaultActionConfig.ingress" },
  firewallRules: { document: "NetworkRuleConfig" },
  virtualIps: { document: "*VIPConfig", forControlPlane: true, topic: "network" },
  virtualIpAddresses: {
    legacy: ["machine.network.interfaces.vip.ip", "machine.network.interfaces.vlans.vip.ip"],
    document: "*VIPConfig.name",
  },
  addressOrder: { legacy: "machine.features.nodeAddressSortAlgorithm", appliedLive: true },
  kubeSpan: {
    legacy: "machine.network.kubespan",
    document: "KubeSpan*",
    keepsConnections: false,
    forControlPlane: false,
  },
  kubeSpanEnabled: {
    legacy: "machine.network.kubespan.enabled",
    document: "KubeSpanConfig.enabled",
  },
  hostDns: {
    legacy: [
      "machine.features.hostDNS",
      "machine.network.nameservers",
      "machine.network.searchDomains",
      "machine.network.disableSearchDomain",
    ],
    document: "ResolverConfig.hostDNS",
    forms: { since: "v1.14", generated: { document: ["ResolverConfig"] } },
    appliedLive: true,
  },
  nameservers: {
    legacy: "machine.network.nameservers",
    document: "ResolverConfig.nameservers",
    renamed: true,
  },
  searchDomains: {
    legacy: "machine.network.searchDomains",
    document: "ResolverConfig.searchDomains.domains",
    renamed: true,
  },
  disableSearchDomain: {
    legacy: "machine.network.disableSearchDomain",
    document: "ResolverConfig.searchDomains.disableDefault",
    renamed: true,
    falseIsUnset: true,
  },

  // The cluster's identity and keys

  identity: {
    legacy: ["cluster.id", "cluster.secret"],
    document: "DiscoveryIdentityConfig",
    forms: { since: "v1.14", generated: { legacy: ["cluster.id", "cluster.secret"] } },
    protected: "document",
  },
  clusterId: { legacy: "cluster.id", document: "DiscoveryIdentityConfig.clusterID", immutable: {} },
  clusterSecret: {
    legacy: "cluster.secret",
    document: "DiscoveryIdentityConfig.clusterSecret",
    immutable: { rotatable: "cluster.secret" },
    protected: true,
    secret: true,
  },
  bootstrapToken: {
    legacy: "cluster.token",
    immutable: { rotatable: "secrets.bootstraptoken" },
    protected: true,
    secret: true,
  },
  discovery: {
    legacy: "cluster.discovery",
    document: "DiscoveryServiceConfig",
    forms: { since: "v1.14", generated: { document: ["DiscoveryServiceConfig default"] } },
    keepsConnections: false,
    forControlPlane: false,
  },
  nameAndEndpoint: {
    legacy: ["cluster.clusterName", "cluster.controlPlane.endpoint"],
    document: "KubeClusterConfig",
    forms: {
      since: "v1.14",
      generated: { legacy: ["cluster.clusterName", "cluster.controlPlane"] },
      // The legacy service account takes its issuer from the legacy endpoint.
      linked: { legacy: ["cluster.serviceAccount"] },
    },
    forControlPlane: false,
  },
  clusterName: { legacy: "cluster.clusterName", document: "KubeClusterConfig.clusterName" },
  endpoint: { legacy: "cluster.controlPlane.endpoint", document: "KubeClusterConfig.endpoint" },
  serviceAccount: {
    legacy: "cluster.serviceAccount",
    document: "KubeServiceAccountConfig",
    forms: { since: "v1.14", linked: { document: ["KubeClusterConfig"] }, controlPlaneOnly: true },
    renamed: true,
    protected: true,
  },
  serviceAccountKey: {
    legacy: "cluster.serviceAccount.key",
    document: "KubeServiceAccountConfig.issuer.privateKey",
    immutable: {},
    secret: true,
  },
  tokenIssuer: {
    legacy: "cluster.apiServer.extraArgs.service-account-issuer",
    document: "KubeServiceAccountConfig.issuer.issuerURL",
  },
  acceptedTokenIssuers: { document: "KubeServiceAccountConfig.accepted.issuers" },
  podNetwork: {
    legacy: "cluster.network",
    document: ["KubeNetworkConfig", "KubeFlannelCNIConfig"],
    forms: {
      since: "v1.14",
      generated: { document: ["KubeNetworkConfig", "KubeFlannelCNIConfig"] },
    },
    forControlPlane: false,
  },
  podSubnets: {
    legacy: "cluster.network.podSubnets",
    document: "KubeNetworkConfig.podSubnets",
    immutable: {},
  },
  serviceSubnets: {
    legacy: "cluster.network.serviceSubnets",
    document: "KubeNetworkConfig.serviceSubnets",
    immutable: {},
  },
  dnsDomain: {
    legacy: "cluster.network.dnsDomain",
    document: "KubeNetworkConfig.dnsDomain",
    immutable: {},
  },
  kubernetesCa: {
    legacy: "cluster.ca",
    document: "KubeAPIServerCAConfig",
    forms: { since: "v1.14" },
    protected: true,
  },
  kubernetesCaCertificate: {
    legacy: "cluster.ca.crt",
    document: "KubeAPIServerCAConfig.issuingCA.cert",
    immutable: { certificate: true },
  },
  acceptedKubernetesCas: { legacy: "cluster.acceptedCAs", forControlPlane: false },
  aggregatorCa: {
    legacy: "cluster.aggregatorCA",
    document: "KubeAggregatorCAConfig",
    forms: { since: "v1.14", controlPlaneOnly: true },
    protected: true,
  },
  aggregatorCaCertificate: {
    legacy: "cluster.aggregatorCA.crt",
    document: "KubeAggregatorCAConfig.issuingCA.cert",
    immutable: { certificate: true },
  },
  secretEncryption: {
    legacy: ["cluster.secretboxEncryptionSecret", "cluster.aescbcEncryptionSecret"],
    document: "KubeEtcdEncryptionConfig",
    forms: {
      since: "v1.14",
      generated: {
        legacy: ["cluster.secretboxEncryptionSecret", "cluster.aescbcEncryptionSecret"],
      },
      controlPlaneOnly: true,
    },
    protected: true,
  },
  encryptedResources: { document: "KubeEtcdEncryptionConfig.config.resources" },
  encryptionKeyNames: {
    document: "KubeEtcdEncryptionConfig.config.resources.providers.*.keys.name",
    public: true,
  },
  secretboxKey: { legacy: "cluster.secretboxEncryptionSecret" },
  aescbcKey: { legacy: "cluster.aescbcEncryptionSecret" },

  // etcd

  etcdDocuments: { document: "Etcd*", forControlPlane: true },
  etcd: { legacy: "cluster.etcd", readAtBoot: {} },
  etcdImage: { legacy: "cluster.etcd.image" },
  etcdSubnets: { legacy: ["cluster.etcd.advertisedSubnets", "cluster.etcd.listenSubnets"] },
  etcdCa: { legacy: "cluster.etcd.ca", protected: true },
  etcdCaCertificate: { legacy: "cluster.etcd.ca.crt", immutable: { certificate: true } },

  // The control plane

  controlPlaneSwitches: {
    legacy: "machine.controlPlane",
    appliedLive: true,
    keepsConnections: true,
    forControlPlane: true,
  },
  apiServer: {
    legacy: ["cluster.apiServer", "cluster.controlPlane.localAPIServerPort"],
    document: "KubeAPIServerConfig",
    forms: {
      since: "v1.14",
      generated: {
        document: [
          "KubeAPIServerConfig",
          "KubeAdmissionControlConfig PodSecurity",
          "KubeAuditPolicyConfig",
          "KubeAuthenticationConfig",
          "KubeAuthorizerConfig node",
          "KubeAuthorizerConfig rbac",
        ],
      },
      controlPlaneOnly: true,
    },
  },
  apiServerImage: {
    legacy: "cluster.apiServer.image",
    document: "KubeAPIServerConfig.image",
    public: true,
  },
  apiServerFlags: {
    legacy: "cluster.apiServer.extraArgs",
    document: "KubeAPIServerConfig.extraArgs",
  },
  apiServerPort: {
    legacy: "cluster.controlPlane.localAPIServerPort",
    document: "KubeAPIServerConfig.apiPort",
  },
  apiServerNames: {
    legacy: "cluster.apiServer.certSANs",
    document: "KubeAPIServerConfig.certExtraSANs",
    renamed: true,
  },
  etcdPrefix: {
    legacy: "cluster.apiServer.extraArgs.etcd-prefix",
    document: "KubeAPIServerConfig.extraArgs.etcd-prefix",
    immutable: { optional: true },
  },
  admissionControl: {
    legacy: "cluster.apiServer.admissionControl",
    document: "KubeAdmissionControlConfig",
    renamed: true,
  },
  admissionPlugins: { legacy: "cluster.apiServer.admissionControl.configuration", freeForm: true },
  auditPolicy: {
    legacy: "cluster.apiServer.auditPolicy",
    document: "KubeAuditPolicyConfig",
    renamed: true,
    freeForm: true,
  },
  authorizers: {
    legacy: "cluster.apiServer.authorizationConfig",
    document: "KubeAuthorizerConfig",
    renamed: true,
  },
  authorizerWebhooks: { legacy: "cluster.apiServer.authorizationConfig.webhook", freeForm: true },
  controllerManager: {
    legacy: ["cluster.controllerManager", "machine.controlPlane.controllerManager"],
    document: "KubeControllerManagerConfig",
    forms: { since: "v1.14", controlPlaneOnly: true },
  },
  controllerManagerImage: {
    legacy: "cluster.controllerManager.image",
    document: "KubeControllerManagerConfig.image",
    public: true,
  },
  controllerManagerFlags: {
    legacy: "cluster.controllerManager.extraArgs",
    document: "KubeControllerManagerConfig.extraArgs",
  },
  nodeMaskSize: {
    legacy: "cluster.controllerManager.extraArgs.node-cidr-mask-size",
    document: "KubeControllerManagerConfig.extraArgs.node-cidr-mask-size",
    immutable: { optional: true },
  },
  nodeMaskSizeIpv4: {
    legacy: "cluster.controllerManager.extraArgs.node-cidr-mask-size-ipv4",
    document: "KubeControllerManagerConfig.extraArgs.node-cidr-mask-size-ipv4",
    immutable: { optional: true },
  },
  nodeMaskSizeIpv6: {
    legacy: "cluster.controllerManager.extraArgs.node-cidr-mask-size-ipv6",
    document: "KubeControllerManagerConfig.extraArgs.node-cidr-mask-size-ipv6",
    immutable: { optional: true },
  },
  scheduler: {
    legacy: ["cluster.scheduler", "machine.controlPlane.scheduler"],
    document: "KubeSchedulerConfig",
    forms: { since: "v1.14", controlPlaneOnly: true },
  },
  schedulerImage: {
    legacy: "cluster.scheduler.image",
    document: "KubeSchedulerConfig.image",
    public: true,
  },
  schedulerFlags: {
    legacy: "cluster.scheduler.extraArgs",
    document: "KubeSchedulerConfig.extraArgs",
  },
  schedulerConfiguration: { legacy: "cluster.scheduler.config", freeForm: true },
  cloudProvider: { legacy: "cluster.externalCloudProvider", forControlPlane: false },

  // What Talos deploys

  cni: {
    legacy: "cluster.network.cni",
    document: "KubeFlannelCNIConfig",
    instead: "KubeFlannelCNIConfig for Flannel, or nothing for another CNI",
    manifest: true,
    forControlPlane: "document",
  },
  cniName: { legacy: "cluster.network.cni.name" },
  proxy: {
    legacy: "cluster.proxy",
    document: "KubeProxyConfig",
    forms: { since: "v1.14", controlPlaneOnly: true },
    manifest: true,
  },
  proxyImage: { legacy: "cluster.proxy.image", document: "KubeProxyConfig.image", public: true },
  // The two forms of a switch have opposite values.
  proxySwitch: {
    legacy: "cluster.proxy.disabled",
    document: "KubeProxyConfig.enabled",
    renamed: true,
  },
  coreDns: {
    legacy: "cluster.coreDNS",
    document: "KubeCoreDNSConfig",
    forms: { since: "v1.14", controlPlaneOnly: true },
    manifest: true,
  },
  coreDnsSwitch: {
    legacy: "cluster.coreDNS.disabled",
    document: "KubeCoreDNSConfig.enabled",
    renamed: true,
  },
  manifests: {
    legacy: ["cluster.inlineManifests", "cluster.extraManifests", "cluster.extraManifestHeaders"],
    document: ["KubeInlineManifestConfig", "KubeExternalManifestConfig"],
    manifest: true,
  },
  manifestNames: {
    legacy: "cluster.inlineManifests.name",
    document: ["KubeInlineManifestConfig.name", "KubeExternalManifestConfig.name"],
  },
  inlineManifests: {
    legacy: "cluster.inlineManifests.contents",
    document: "KubeInlineManifestConfig.manifest",
  },
  manifestUrls: {
    legacy: ["cluster.network.cni.urls", "cluster.extraManifests"],
    document: "KubeExternalManifestConfig.url",
  },
  cniUrls: { legacy: "cluster.network.cni.urls" },
  unnamedManifestUrls: { legacy: ["cluster.network.cni.urls", "cluster.extraManifests"] },
} as const satisfies Record<string, Setting>;

/** The name of a row, such as `kubeletImage`. */
export type SettingName = keyof typeof table;

/** The names of the rows that have a field. */
export type SettingWith<Field extends keyof Setting> = {
  [Name in SettingName]: Field extends keyof (typeof table)[Name] ? Name : never;
}[SettingName];

/** The table, by name. */
export const settings: {
  readonly [Name in SettingName]: Setting &
    Required<Pick<Setting, keyof (typeof table)[Name] & keyof Setting>>;
} = table;

/** Keys that mean the same in whichever setting they are. Each matches a dotted path. */
export const anywhere = {
  /** As {@link Facts.freeForm}. */
  freeForm: /\.(env|extraArgs|extraTags|extraManifestHeaders)$/,
  /** As {@link Facts.public}: a document's name, and keys that only name a thing or a type. */
  public: /^[A-Z]\w+\.name$|\.(kind|apiVersion|interface|link|protocol|ingress|provider)$/,
  /** As {@link Facts.secret}: the private half of a key pair. */
  secret: /\.(clientIdentity|ca|\w+CA|serviceAccount)\.key$/,
  /** A mapping whose keys the user chooses, and which a node publishes. It matches a single key. */
  publishedMapping: /^(node)?(labels|annotations|taints|sysctls|sysfs|params)$/i,
};
