/** Derives the lab's copy of a stack file, with loopback addresses and the lab's own secrets. */

import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { isIPv4 } from "node:net";
import { join, relative } from "node:path";
import { parse, stringify } from "yaml";
import { overrideFor } from "../lib/config/checks.ts";
import { parseCluster } from "../lib/config/cluster.ts";
import { listAwaitedNodes, withProgramValues } from "../lib/config/from-program.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { type Settings, toPulumiConfig } from "../lib/config/settings.ts";
import { hostOf, isLoopback } from "../lib/util/address.ts";
import { ConfigError, type Problem } from "../lib/util/config-error.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { sharedMirror } from "./chart-mirror.ts";
import type { MachineSpec } from "./hardware.ts";

/** The content of `lab.json`, which the machine simulator also reads. */
export interface Lab {
  /** The name of the running stack. */
  stack: string;
  /** YAML values that override the stack's settings until the lab is stopped. */
  set: Record<string, string>;
  /** Whether the stand-ins replace Pulumi's plugins even if those can be downloaded. */
  readonly standIns: boolean;
  /** The simulated Image Factory's `host:port`. It is part of image names, so it never changes. */
  readonly factory: string;
  /** The folder of downloaded and built tools. */
  readonly tools: string;
  /** The command that downloads or builds Kubernetes. The caller appends the version. */
  readonly build: readonly string[];
  machines: MachineSpec[];
}

/** A stack as it runs in the lab. */
export interface DerivedStack {
  readonly cluster: Cluster;
  /** The content of the lab's stack file. */
  readonly text: string;
  /** The declared endpoint, if a control plane node's address replaces it. */
  readonly replacedEndpoint?: string;
}

/** The keys of a node's entry that apply only to the real machine. */
const realNodeKeys = ["maintenanceAddress", "pin", "platform"];

/**
 * Adapts a stack to the lab in `folder`. It writes nothing.
 *
 * @param original - The user's decrypted settings.
 * @throws {UserError} If a setting is invalid or encrypted, or is a non-loopback URL.
 */
export function deriveStack(folder: string, lab: Lab, original: Settings): DerivedStack {
  const file = `Pulumi.${lab.stack}.yaml`;
  const overrides = Object.entries(lab.set).map(([key, value]) => [key, parse(value) ?? ""]);
  const settings: Settings = {
    ...original,
    ...labSettings(folder, lab),
    ...Object.fromEntries(overrides),
  };
  const problems = findUnusableSettings(settings);
  if (problems.length > 0) throw new ConfigError(file, problems);

  // The lab does not run the user's program, so it makes up the addresses that come from there.
  const addresses = new Map(listAwaitedNodes(settings).map((name) => [name, toLoopback(name)]));
  Object.assign(settings, withProgramValues(settings, { addresses }));
  const declared = parseCluster(settings);
  const copy = join(folder, file);
  const previous = existsSync(copy) ? parse(readFileSync(copy, "utf8")) : {};
  settings.endpoint = chooseEndpoint(declared, previous.config?.["phoebe:endpoint"]);
  settings.nodes = (settings.nodes as Settings[]).map((node) => ({
    ...Object.fromEntries(Object.entries(node).filter(([key]) => !realNodeKeys.includes(key))),
    address: toLoopback(String(node.address)),
  }));
  // A machine without a model stands for any hardware, so it lacks the real one's links, addresses and
  // disks.
  const hasModel = (address: string) =>
    lab.machines.some((machine) => machine.address === toLoopback(address) && machine.hardware);
  const invented = declared.nodes.filter(({ address }) => !hasModel(address));
  const misfits = invented.flatMap(({ hostname }) => hardwareOverridesOf(hostname));
  settings.allow = [...new Set([...declared.allow, ...misfits])];

  return {
    cluster: parseCluster(settings),
    // Pulumi needs the same salt to decrypt the lab's state.
    text: stringify({
      encryptionsalt: previous.encryptionsalt,
      config: toPulumiConfig(settings),
    }),
    replacedEndpoint: isIPv4(new URL(declared.endpoint).hostname) ? undefined : declared.endpoint,
  };
}

function labSettings(folder: string, { stack, factory }: Lab): Settings {
  const inLab = (name: string) => relative(projectRoot, join(folder, name));
  return {
    imageFactoryUrl: `http://${factory}`,
    // Simulated machines report this platform, and an upgrade to another one is refused.
    platform: "metal",
    chartMirror: sharedMirror,
    // The lab's fake charts cannot match a pinned digest. Real ones are verified on download.
    verifyChartDigests: false,
    // A simulated node that is going to fail does so at once.
    minReadySeconds: 1,
    // The operators that would make them pass do not run in a lab.
    healthChecks: [],
    // A lab has its own state, in which no other stack has run.
    follows: undefined,
    cacheDir: inLab("."),
    secrets: inLab(`talsecret.${stack}.yaml`),
    secretValuesFile: inLab("values.json"),
    backupDir: inLab("backups"),
  };
}

function findUnusableSettings(settings: Settings): Problem[] {
  const encrypted = Object.entries(settings)
    .filter(([, value]) => JSON.stringify(value)?.includes('{"secure":'))
    .map(([path]) => ({
      path,
      detail:
        "is encrypted. Override it with --set. Or run this without --no-data, in a shell where " +
        "pulumi config --show-secrets reads it, which a lab's shell cannot",
    }));
  const remote = ["imageFactoryUrl", "chartMirror"]
    .filter((key) => isRemoteUrl(String(settings[key])))
    .map((path) => ({
      path,
      value: settings[path],
      detail: "must be a loopback address in the lab",
    }));
  return [...encrypted, ...remote];
}

const isRemoteUrl = (value: string) => value.includes("://") && !isLoopback(hostOf(value));

/** Maps an address into 127.0.0.0/8. IPv4 keeps its last three octets, and other text is hashed. */
function toLoopback(address: string): string {
  const octets = isIPv4(address)
    ? address.split(".").slice(1)
    : createHash("sha256").update(address).digest().subarray(0, 3);
  return `127.${octets.join(".")}`;
}

/**
 * Returns the cluster's endpoint in the lab. An IPv4 address is mapped to loopback. The lab has
 * neither DNS nor IPv6, so any other host is replaced by a control plane node's address.
 */
function chooseEndpoint({ endpoint, nodes }: Cluster, previous: unknown): string | undefined {
  const { hostname } = new URL(endpoint);
  if (isIPv4(hostname)) return endpoint.replace(hostname, toLoopback(hostname));

  const candidates = nodes
    .filter(({ role }) => role === "controlplane")
    .map(({ address }) => `https://${toLoopback(address)}:6443`);
  // Reordering the nodes must not change the endpoint of a running cluster.
  return candidates.find((candidate) => candidate === previous) ?? candidates[0];
}

/** The overrides for the checks that compare a config with a machine's links, addresses and disks. */
function hardwareOverridesOf(hostname: string): string[] {
  const ofNode = ["install-link", "install-virtual-ip", "virtual-ip-link", "volume-disk"] as const;
  return [
    ...ofNode.map((check) => overrideFor(check, hostname)),
    ...["kubelet", "etcd"].flatMap((service) => [
      overrideFor("install-subnets", `${hostname}/${service}`),
      overrideFor("unmatched-subnets", `${hostname}/${service}`),
    ]),
  ];
}
