/** The entries of `stack.nodes`, from which a user's program creates machines. */

import * as pulumi from "@pulumi/pulumi";
import { diskImageUrl, isoUrl } from "../lib/config/machines/boot-images.ts";
import {
  archOf,
  type DeclaredSchematic,
  installerImage,
  readSchematics,
} from "../lib/config/machines/schematic.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { pluginProviders } from "./plugin-providers.ts";
import { throwForPulumi } from "./program/log.ts";
import { Schematic } from "./schematic.ts";

/**
 * A declared node, with what a program needs to create its machine.
 *
 * Its images follow the node's settings, and change with each upgrade, so an existing machine must
 * ignore changes to them. They are known in a preview. Whatever uses one waits until Image Factory
 * has received the schematic, because it serves no image before that.
 */
export interface ClusterNode {
  /** Also the name of the Kubernetes Node. */
  readonly hostname: string;
  /** Whether the node runs etcd and the Kubernetes control plane. */
  readonly role: "controlplane" | "worker";
  /**
   * The IP address of the node's Talos API.
   *
   * @throws {pulumi.RunError} When read, if it is `from-program`.
   */
  readonly address: string;
  /** The CPU architecture. */
  readonly arch: "amd64" | "arm64";
  /** The Talos version in the node's entry, or else the stack's, such as `v1.14.1`. */
  readonly talosVersion: string;
  /** Image Factory's ID of the node's schematic: 64 hexadecimal digits. */
  readonly schematicId: string;
  /** The URL of the ISO that boots the machine into maintenance mode. */
  readonly isoUrl: pulumi.Output<string>;
  /**
   * The URL of the disk image, in the platform's format: for example `.raw.zst` for `metal`,
   * `.raw.xz` for `nocloud` and `.ova` for `vmware`.
   *
   * @throws {pulumi.RunError} When read, if the platform has no disk image that phoebe knows.
   */
  readonly diskImageUrl: pulumi.Output<string>;
  /**
   * The container image that installs and upgrades Talos, such as
   * `factory.talos.dev/metal-installer/<schematic ID>:v1.14.1`.
   */
  readonly installerImage: pulumi.Output<string>;
}

/** Returns an output that resolves once Image Factory has the schematic. */
type Submit = (schematic: DeclaredSchematic) => pulumi.Output<unknown>;

/** Describes the declared nodes. It calls `submit` only when one of their images is read. */
export function describeNodes(cluster: Cluster, submit: Submit): ClusterNode[] {
  const schematics = readSchematics(projectRoot, cluster);
  return cluster.nodes.map((entry) => {
    const schematic = schematics.get(entry.hostname) as DeclaredSchematic;
    const node = { ...cluster, ...entry, schematic };
    const { hostname, role, address, talosVersion } = node;
    const arch = archOf(node);
    // Not enumerable, so that logging or exporting a node creates no resource.
    const onceSubmitted = (locate: () => string) => ({
      get() {
        try {
          const location = locate();
          return submit(schematic).apply(() => location);
        } catch (error) {
          return throwForPulumi(error);
        }
      },
    });
    return Object.defineProperties(
      { hostname, role, address, arch, talosVersion, schematicId: schematic.id } as ClusterNode,
      {
        isoUrl: onceSubmitted(() => isoUrl(node)),
        diskImageUrl: onceSubmitted(() => diskImageUrl(node)),
        installerImage: onceSubmitted(() => installerImage(node, schematic)),
      },
    );
  });
}

/**
 * Returns a function that submits each schematic once. The cluster's own `Schematic` resources
 * cannot be used, because the cluster waits for the machines, which need the images.
 *
 * @param secrets - The secret values that a step must not print.
 */
export function schematicSubmitter(imageFactoryUrl: string, secrets: readonly string[]): Submit {
  const submitted = new Map<string, Schematic>();
  return (schematic) => {
    const component =
      submitted.get(schematic.id) ??
      new Schematic(
        // The prefix keeps this step's hook names apart from those of the cluster's schematic step.
        `boot-${schematic.id.slice(0, 12)}`,
        { schematic, imageFactoryUrl, secrets },
        { providers: pluginProviders(imageFactoryUrl) },
      );
    submitted.set(schematic.id, component);
    // Unlike the ID, the URN is known in a preview, and it carries the dependency too.
    return pulumi.output(component.verified).apply(({ urn }) => urn);
  };
}
