import type { Setting } from "./row.ts";

/** The documents that create a link. */
const createdLinkKinds = [
  "BondConfig",
  "BridgeConfig",
  "DummyLinkConfig",
  "MacVLANConfig",
  "VethConfig",
  "VLANConfig",
  "VRFConfig",
  "VXLANConfig",
  "WireguardConfig",
];

/** The rows for the machine's network. */
export const networkRows = {
  network: {
    legacy: "machine.network",
    document: [
      "BGPInstanceConfig",
      "BlackholeRouteConfig",
      "HostnameConfig",
      "HTTPProbeConfig",
      "NetworkDefaultActionConfig",
      "NetworkLinkIngressConfig",
      "NetworkRuleConfig",
      "ResolverConfig",
      "RoutingRuleConfig",
      "StaticEndpointsConfig",
      "StaticHostConfig",
      "TCPProbeConfig",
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
      "DHCPv4Config",
      "DHCPv6Config",
      "DummyLinkConfig",
      "EthernetConfig",
      "LinkAliasConfig",
      "LinkConfig",
      "MacVLANConfig",
      "VLANConfig",
      "VXLANConfig",
      "WireguardConfig",
    ],
    hardware: true,
    topic: "network",
  },
  networkCredentials: {
    document: [
      "BGPInstanceConfig.neighbors.authPassword",
      "HCloudVIPConfig.apiToken",
      "WireguardConfig.privateKey",
      "WireguardConfig.peers.presharedKey",
    ],
    secret: true,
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
  staticRoutes: {
    legacy: ["machine.network.interfaces.routes", "machine.network.interfaces.vlans.routes"],
    document: "*Config.routes",
  },
  // The documents enable DHCP by being present.
  dhcp: {
    legacy: ["machine.network.interfaces.dhcp", "machine.network.interfaces.vlans.dhcp"],
    document: "DHCP*",
  },
  // DHCP runs on each physical link that is not configured, until a config has any of these.
  endsDefaultDhcp: { document: ["DHCP*", "LinkConfig", ...createdLinkKinds] },
  // Addresses that do not connect a node to its network.
  localAddresses: {
    document: [
      "LinkConfig lo.addresses.address",
      "DummyLinkConfig.addresses.address",
      "VethConfig.addresses.address",
      "VXLANConfig.addresses.address",
      "WireguardConfig.addresses.address",
    ],
  },
  legacyLinks: { legacy: "machine.network.interfaces" },
  // These configure a link that has to exist. Each is named after it.
  configuredLinks: { document: ["LinkConfig.name", "DHCP*.name", "EthernetConfig.name"] },
  // With a selector, the document's name is only a description, and no link has to match.
  selectedLinks: { document: "EthernetConfig.selector" },
  // Talos deletes such a link when its document is removed.
  createdLinks: { document: createdLinkKinds },
  bondMembers: {
    legacy: [
      "machine.network.interfaces.bond.interfaces",
      "machine.network.interfaces.bond.deviceSelectors",
    ],
    document: "BondConfig.links",
  },
  linkMembers: {
    document: [
      "BondConfig.links",
      "BridgeConfig.links",
      "VLANConfig.parent",
      "MacVLANConfig.parent",
    ],
  },
  linkAliasSelectors: { document: "LinkAliasConfig.selector.match" },
  vethPeers: { document: "VethConfig.peer.name" },
  virtualIpLinks: { document: "*VIPConfig.link" },
  firewallDefault: { document: "NetworkDefaultActionConfig.ingress" },
  firewallRules: { document: "NetworkRuleConfig" },
  // Besides the cluster's subnets, these lists have the tag merge:"replace" in Talos's source.
  replacedLists: {
    document: [
      "NetworkRuleConfig.ingress",
      "NetworkRuleConfig.portSelector.ports",
      "ResolverConfig.searchDomains.domains",
      "BGPInstanceConfig.advertise",
      "BGPInstanceConfig.importRoutes",
      "BGPInstanceConfig.neighbors",
      "NetworkLinkIngressConfig.destinationAddresses",
      "ContainerConfig.entrypoint",
      "ContainerConfig.args",
      "CPUPartitionConfig.virtualMachines.slices",
      "KubeCredentialProviderConfig.configFiles",
      "VirtualMachineConfig.cpu.topology.pinning.vcpus",
      "VirtualMachineConfig.networking.interfaces",
    ],
  },
  virtualIps: {
    document: ["HCloudVIPConfig", "Layer2VIPConfig"],
    forControlPlane: true,
    topic: "network",
  },
  virtualIpAddresses: {
    legacy: ["machine.network.interfaces.vip.ip", "machine.network.interfaces.vlans.vip.ip"],
    document: "*VIPConfig.name",
  },
  addressOrder: { legacy: "machine.features.nodeAddressSortAlgorithm", appliedLive: true },
  kubeSpan: {
    legacy: "machine.network.kubespan",
    document: ["KubeSpanConfig", "KubeSpanEndpointsConfig"],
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
  forwardsPodDns: {
    legacy: "machine.features.hostDNS.forwardKubeDNSToHost",
    document: "ResolverConfig.hostDNS.forwardKubeDNSToHost",
  },
  nameservers: {
    legacy: "machine.network.nameservers",
    document: "ResolverConfig.nameservers",
    public: true,
    renamed: true,
  },
  staticHostNames: {
    legacy: "machine.network.extraHostEntries.aliases",
    document: "StaticHostConfig.hostnames",
  },
  searchDomains: {
    legacy: "machine.network.searchDomains",
    public: true,
    document: "ResolverConfig.searchDomains.domains",
    renamed: true,
  },
  disableSearchDomain: {
    legacy: "machine.network.disableSearchDomain",
    document: "ResolverConfig.searchDomains.disableDefault",
    renamed: true,
    falseIsUnset: true,
  },
} as const satisfies Record<string, Setting>;
