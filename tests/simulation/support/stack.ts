/** A simulated stack file with its patches. */

import type { HealthCheck } from "../../../lib/config/health-checks.ts";
import type { Pin } from "../../../lib/config/pin.ts";
import {
  hasWordsFrom,
  type RepositoryTexts,
} from "../../../lib/config/secrets/repository-texts.ts";
import { literalsOf } from "../../../lib/machine-config/literals.ts";
import { nodeNameIn } from "../../../lib/machine-config/node-name.ts";
import type { Role } from "../../../lib/machine-config/parse.ts";
import {
  type Declared,
  isControlPlane,
  type NodeSpec,
  refOf,
  sortByHostname,
} from "../../../lib/rollout/model/declared.ts";
import { memoize } from "../../../lib/util/memoize.ts";
import { installerOf } from "../model/machine.ts";
import { baseConfig, declaredSecrets, type Patch, patchConfig } from "../model/machine-config.ts";
import type { SimulatedRelease } from "../model/releases.ts";
import { schematicTextOf } from "../model/schematics.ts";

/** A node's entry in the stack file. */
export interface StackNode {
  hostname: string;
  address: string;
  maintenanceAddress?: string;
  pin?: Pin;
  role: Role;
  paused: boolean;
  kexec?: boolean;
  /** Overrides the stack's version. */
  talosVersion?: string;
  /** Overrides the stack's schematic. */
  schematicId?: string;
  /** Raising this number permits phoebe to reinstall a wiped node. */
  generation: number;
  eraseData?: string[];
  patches: Patch[];
  /** Whether git ignores one of the patches. */
  hasIgnoredPatch?: boolean;
}

/** A schematic ID that differs from the initial one. */
export const otherSchematic = "other";

/** The defaults of the stack file. Most tests use shorter timeouts, which need fewer polls. */
export const defaultTimeouts = { nodeTimeoutSeconds: 600, drainTimeoutSeconds: 300 };

/** The declared cluster. Tests edit it by assigning to its fields. */
export class Stack {
  talosVersion = "v1.14.1";
  kubernetesVersion = "v1.35.1";
  schematicId = "plain";
  /** Replaces the host and the repository of the installer image. */
  installerSource?: string;
  allow: readonly string[] = [];
  maxUnavailableWorkers = 1;
  nodeTimeoutSeconds = 120;
  drainTimeoutSeconds = 60;
  storageTimeoutSeconds = 3600;
  minReadySeconds = 30;
  healthChecks: HealthCheck[] = [];
  /** The maintenance windows, as a CI job gets them. */
  windows?: { start: string; duration: string; timezone: string }[];
  nodes: StackNode[] = [];
  /** The texts in the patches that stand for the value of a secret reference. */
  references: readonly string[] = declaredSecrets;
  releases: SimulatedRelease[] = [];
  localApiClients: Declared["localApiClients"] = [];
  cilium: Declared["cilium"];
  /** Former entries, by hostname. */
  readonly removed = new Map<string, StackNode>();
  /** The patches of the last successful `pulumi up`, by hostname. */
  applied = new Map<string, readonly Patch[]>();

  /** The patches that git has not committed. Any other counts as committed once it is declared. */
  uncommitted: Patch[] = [];
  /** The machine configs that the commits render to. */
  history = new Set<string>();

  node(hostname: string): StackNode {
    const node = this.nodes.find((entry) => entry.hostname === hostname);
    if (!node) throw new Error(`${hostname} is not declared`);
    return node;
  }

  /** Adds a patch to the named nodes, or to all. */
  patch(patch: Patch, ...hostnames: string[]): void {
    for (const node of this.#select(hostnames)) node.patches.push(patch);
  }

  /** Removes a patch from the named nodes, or from all. */
  revert(patch: Patch, ...hostnames: string[]): void {
    for (const node of this.#select(hostnames)) {
      node.patches = node.patches.filter((other) => other !== patch);
    }
  }

  remove(hostname: string): void {
    for (const node of this.nodes) if (node.hostname === hostname) this.removed.set(hostname, node);
    this.nodes = this.nodes.filter((node) => node.hostname !== hostname);
  }

  /** Returns the stack in the form that the rollout code takes, with rendered machine configs. */
  declare(): Declared {
    const { kubernetesVersion, maxUnavailableWorkers, nodeTimeoutSeconds, allow } = this;
    const nodes = this.nodes.map((node) => this.#specOf(node));
    const cluster = {
      name: "simulation",
      id: "0a1b2c3d",
      controlPlane: sortByHostname(nodes.filter(isControlPlane)).map(refOf),
      nodeTimeoutSeconds,
      drainTimeoutSeconds: this.drainTimeoutSeconds,
      storageTimeoutSeconds: this.storageTimeoutSeconds,
      minReadySeconds: this.minReadySeconds,
      allow,
      backupDir: "backups",
      healthChecks: this.healthChecks,
      ...(this.windows && { windows: this.windows }),
    };
    const releases = this.releases.map(({ edit: _edit, chart: _chart, ...spec }, index) => ({
      ...spec,
      after: this.releases.slice(0, index).map(({ name }) => name),
    }));
    const apps = {
      expectsCni: true,
      apps: releases.map(({ name }) => `release ${name}`),
      releases,
      localApiClients: this.localApiClients,
      cilium: this.cilium,
    };
    const isoUrls = Object.fromEntries(
      nodes.map(({ hostname, talosVersion }) => [
        hostname,
        `https://factory.test/${talosVersion}.iso`,
      ]),
    );
    const shown = { isoUrls, repository: this.#repositoryOf(nodes) };
    return { cluster, kubernetesVersion, nodes, maxUnavailableWorkers, ...shown, ...apps };
  }

  #repositoryOf(nodes: readonly NodeSpec[]): RepositoryTexts {
    const renderWithout = (left: readonly Patch[]) =>
      this.nodes.map((node, index) => {
        if (!node.hasIgnoredPatch && left.length === 0) return nodes[index]?.machineConfig ?? "";
        const patches = node.patches.filter(
          (each) => !node.hasIgnoredPatch && !left.includes(each),
        );
        return this.#specOf({ ...node, patches }).machineConfig;
      });
    for (const config of renderWithout(this.uncommitted)) this.history.add(config);
    const isCommitted = hasWordsFrom(() => [...this.history].join("\n"));
    return { isCommitted, isInWorkingTree: hasWordsFrom(() => renderWithout([]).join("\n")) };
  }

  #select(hostnames: readonly string[]): StackNode[] {
    return hostnames.length > 0 ? hostnames.map((hostname) => this.node(hostname)) : this.nodes;
  }

  #specOf({ patches, hostname, address, role, paused, generation }: StackNode): NodeSpec {
    const { schematicId = this.schematicId } = this.node(hostname);
    const talosVersion = this.node(hostname).talosVersion ?? this.talosVersion;
    const installerImage = installerOf({ talosVersion, schematicId }).replace(
      /.*(?=\/)/,
      (source) => this.installerSource ?? source,
    );
    const base = baseConfig(hostname, role, installerImage, this.kubernetesVersion);
    const machineConfig = patches.reduce<typeof base>(patchConfig, base).text;
    return {
      hostname,
      address,
      maintenanceAddress: this.node(hostname).maintenanceAddress,
      pin: this.node(hostname).pin,
      role,
      nodeName: nodeNameIn(machineConfig, hostname),
      paused,
      generation,
      eraseData: this.node(hostname).eraseData,
      talosVersion,
      schematicId,
      installerImage,
      schematic: schematicTextOf(schematicId),
      imageTraits: ["platform metal"],
      machineConfig,
      literals: this.node(hostname).hasIgnoredPatch
        ? undefined
        : literalsWith(this.references)(machineConfig),
      kexec: this.node(hostname).kexec ?? false,
      installDisk: "/dev/sda",
    };
  }
}

/** Returns the literals of a config in which these texts have come from references. */
const literalsWith = memoize((references: readonly string[]) =>
  memoize((config: string) => {
    const rendered = references.reduce(
      (text, value) => text.replaceAll(JSON.stringify(value).slice(1, -1), "{{ op://v/i/f }}"),
      config,
    );
    return literalsOf(rendered, config);
  }),
);

/** The names that allow going back from these versions. */
export const downgradesFrom = (versions: readonly string[]) =>
  versions.map((version) => `downgrade/${version}`);
