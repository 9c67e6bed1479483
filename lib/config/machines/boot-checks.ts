/** Finds configs that Talos accepts, but that cannot boot or that contradict the stack's files. */

import { dirname } from "node:path/posix";
import { isDeepStrictEqual } from "node:util";
import { findMixedNvidiaBranches } from "../../machine-config/extensions.ts";
import { diskSelectorIn } from "../../machine-config/install-disk.ts";
import {
  grubEdit,
  grubGuide,
  grubIgnoresSchematic,
  schematicArgumentsOf,
} from "../../machine-config/kernel-arguments.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { pathOf } from "../../machine-config/lookup.ts";
import { osSettingsIn } from "../../machine-config/os-settings.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll, readSetting } from "../../machine-config/read.ts";
import { assertNoProblems, type Problem } from "../../util/config-error.ts";
import { valueAt } from "../../util/values.ts";
import { minorOf } from "../../util/versions.ts";
import { withCheckName } from "../checks.ts";
import type { Cluster, Node } from "../schema.ts";
import { diskExpression, type Patch } from "./patches.ts";
import type { DeclaredSchematic } from "./schematic.ts";

/**
 * Whether Talos creates a file at this path. At any other path, its boot sequence fails.
 *
 * @see WriteUserFiles in Talos's internal/app/machined/pkg/runtime/v1alpha1
 */
const canCreate = (path: string) =>
  /^\/*var(\/|$)/.test(path) ||
  dirname(path) === "/etc/kubernetes/manifests" ||
  path === "/etc/cri/conf.d/20-customization.part";

const describeFailingFile = (op: unknown, target: string) =>
  op === "create"
    ? `${pathOf("files", "legacy")} creates ${target}, and Talos does not finish booting if it ` +
      "has to create a file outside /var. Move the file, or use op: overwrite if it exists"
    : `the op of ${target} must be create, overwrite or append, or Talos does not finish booting`;

/**
 * Checks the files that each node creates. Both maps are by hostname.
 *
 * @throws {ConfigError} Names each patch that creates a file where Talos cannot.
 */
export function checkCreatedFiles(
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
): void {
  const problems: Problem[] = [];
  for (const [hostname, config] of configs) {
    for (const file of readAll(documentsIn(config), "files")) {
      const target = String(valueAt(file, "path"));
      const op = valueAt(file, "op");
      if (op === "overwrite" || op === "append" || (op === "create" && canCreate(target))) continue;
      const path = patches.get(hostname)?.findLast(({ text }) => text.includes(target))?.file;
      const detail = describeFailingFile(op, target);
      problems.push({ path: path ?? hostname, detail });
    }
  }
  assertNoProblems(withCheckName("created-file", "patches"), problems);
}

/**
 * The values that the kubelet demands when it starts, by file.
 *
 * @see setupKernelTunables in Kubernetes's pkg/kubelet/cm/container_manager_linux.go
 */
const kubeletSysctls: Readonly<Record<string, string>> = {
  "/proc/sys/kernel/keys/root_maxbytes": "25000000",
  "/proc/sys/kernel/keys/root_maxkeys": "1000000",
  "/proc/sys/kernel/panic": "10",
  "/proc/sys/kernel/panic_on_oops": "1",
  "/proc/sys/vm/overcommit_memory": "1",
  "/proc/sys/vm/panic_on_oom": "0",
};

/**
 * Refuses sysctls with which a running kubelet would not start again. Both maps are by hostname.
 *
 * @throws {ConfigError} Names each patch that sets such a sysctl.
 */
export function checkKubeletSysctls(
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Pick<Patch, "file" | "text">[]>,
): void {
  const problems: Problem[] = [];
  for (const [hostname, config] of configs) {
    const documents = documentsIn(config);
    // With this flag, the kubelet overwrites the values instead of exiting.
    if (String(readSetting(documents, "kubeletProtectsSysctls")) === "false") continue;
    for (const setting of osSettingsIn(documents)) {
      const required = setting.kind === "sysctl" && kubeletSysctls[setting.file];
      if (!required || setting.value === required) continue;
      const name = setting.key.replace("proc.sys.", "");
      const path = patches.get(hostname)?.findLast(({ text }) => text.includes(name))?.file;
      const detail =
        `the kubelet starts only if the sysctl ${name} is ${required}, so the node would fail at ` +
        "its next boot. Remove the sysctl. If a node has it already, apply that before any reboot";
      problems.push({ path: path ?? hostname, detail });
    }
  }
  assertNoProblems(withCheckName("kubelet-sysctl", "patches"), problems);
}

/**
 * The flags that Talos gives etcd, and denies to a config. Its reference lists only some of them.
 *
 * @see BuildArgs in Talos's internal/pkg/etcd/args.go, and argsForControlPlane before v1.15
 */
const etcdFlagsOf = (talosVersion: string) => [
  "name",
  "data-dir",
  "listen-client-urls",
  "listen-peer-urls",
  ...["auto-tls", "client-cert-auth", "cert-file", "key-file", "trusted-ca-file"].flatMap(
    (flag) => [flag, `peer-${flag}`],
  ),
  ...(minorOf(talosVersion) < minorOf("v1.14")
    ? [
        "experimental-compact-hash-check-enabled",
        "experimental-initial-corrupt-check",
        "experimental-watch-progress-notify-interval",
      ]
    : [
        "feature-gates",
        "listen-client-http-urls",
        "tls-min-version",
        "watch-progress-notify-interval",
      ]),
];

/**
 * Refuses the flags of etcd that Talos sets itself. Talos accepts such a config, and since v1.15
 * leaves a running etcd as it is, so every member would pass verification and fail at its next boot.
 * Both maps are by hostname.
 *
 * @throws {ConfigError} Names each patch that sets such a flag.
 */
export function checkEtcdFlags(
  cluster: Pick<Cluster, "talosVersion"> & {
    readonly nodes: readonly Pick<Node, "hostname" | "role" | "talosVersion">[];
  },
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Pick<Patch, "file" | "text">[]>,
): void {
  const problems: Problem[] = [];
  for (const { hostname, role, talosVersion = cluster.talosVersion } of cluster.nodes) {
    if (role !== "controlplane") continue;
    const flags = readSetting(documentsIn(configs.get(hostname) ?? ""), "etcdFlags") ?? {};
    for (const flag of etcdFlagsOf(talosVersion).filter((each) => Object.hasOwn(flags, each))) {
      // Kubernetes's components have flags of the same names.
      const path = patches
        .get(hostname)
        ?.findLast(({ text }) => /etcd/i.test(text) && text.includes(flag))?.file;
      const detail =
        `Talos ${talosVersion} sets etcd's flag ${flag} itself, and does not start etcd if the ` +
        "config has it too. Remove the flag. If a node has it already, apply that before any " +
        "reboot or upgrade";
      problems.push({ path: path ?? hostname, detail });
    }
  }
  assertNoProblems(withCheckName("etcd-flag", "patches"), problems);
}

/**
 * Refuses `machine.install.extensions`. Talos accepts the key, and has ignored it since v1.10, so a
 * run would succeed without the extensions. Both maps are by hostname.
 *
 * @throws {ConfigError} Names each such patch, and the schematic that its extensions belong in.
 */
export function checkInstallExtensions(
  cluster: Cluster,
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
): void {
  const problems: Problem[] = [];
  for (const { hostname, schematic = cluster.schematic } of cluster.nodes) {
    const documents = documentsIn(configs.get(hostname) ?? "");
    for (const extension of readAll(documents, "systemExtensions").flat()) {
      const image = String(valueAt(extension, "image"));
      const path = patches.get(hostname)?.findLast(({ text }) => text.includes(image))?.file;
      const detail =
        `Talos ignores ${pathOf("systemExtensions", "legacy")}. Remove the key, and list the ` +
        "extensions under customization.systemExtensions.officialExtensions in " +
        (schematic ?? "a schematic, and set phoebe:schematic to its path");
      problems.push({ path: path ?? hostname, detail });
    }
  }
  assertNoProblems(withCheckName("ignored-extensions", "patches"), problems);
}

/**
 * Kernel modules that only a system extension provides. The extension's name contains the module's.
 *
 * @see https://github.com/siderolabs/extensions
 */
const extensionModules = ["zfs", "drbd", "btrfs", "nvidia", "gasket"];

/** Warns of what a node's config assumes, and its schematic or the stack file contradicts. */
export function contradictionWarnings(
  cluster: Cluster,
  configs: ReadonlyMap<string, string>,
  schematics: ReadonlyMap<string, DeclaredSchematic>,
): Problem[] {
  const { nodes, kubernetesVersion } = cluster;
  const found = nodes.flatMap((node) => {
    const { hostname, role } = node;
    const config = configs.get(hostname) ?? "";
    const pins = controlPlaneVersionsIn(role === "controlplane" ? [config] : [])
      .filter((version) => version !== kubernetesVersion)
      .map(
        (version) =>
          `a patch pins a control plane image to ${version}, but kubernetesVersion is ` +
          `${kubernetesVersion}. pulumi up refuses that. Use <kubernetesVersion> as the image's tag`,
      );
    const schematic = schematics.get(hostname) as DeclaredSchematic;
    const modules = [...describeMissingModules(config, schematic), ...describeBranches(schematic)];
    const kernel = describeIgnoredArguments({ ...cluster, ...node }, config, schematic);
    const overrides = describeOverrides(cluster, node, config);
    return [...new Set([...pins, ...modules, ...kernel, ...overrides])].map((detail) => ({
      hostname,
      detail,
    }));
  });
  return [...Map.groupBy(found, ({ detail }) => detail)].map(([detail, group]) => ({
    path: group.map(({ hostname }) => hostname).join(", "),
    detail,
  }));
}

/** Describes the stack file's settings that have no effect, because a patch sets another value. */
function* describeOverrides(cluster: Cluster, { role, installDisk }: Node, config: string) {
  const disk = diskSelectorIn(config);
  const isDeclared = [installDisk, diskExpression(installDisk)].some((form) =>
    isDeepStrictEqual(form, disk),
  );
  if (disk && !isDeclared) {
    yield `a patch overrides installDisk, so an installation erases ${JSON.stringify(disk)}. ` +
      "Remove the disk from the patch";
  }

  const scheduling = readSetting(documentsIn(config), "schedulingOnControlPlanes");
  if (role === "controlplane" && scheduling === !cluster.allowSchedulingOnControlPlanes) {
    yield `a patch overrides phoebe:allowSchedulingOnControlPlanes with ${scheduling}. Remove the ` +
      "setting from the patch, unless only these nodes are meant to differ";
  }
}

function* describeBranches({ file, text }: DeclaredSchematic) {
  const mixed = findMixedNvidiaBranches(text);
  if (mixed.length > 0)
    yield `${file} has NVIDIA extensions of different branches (${mixed.join(", ")}). pulumi up ` +
      "gives no node that image. Use only one of -lts and -production";
}

function describeMissingModules(config: string, { file, text }: DeclaredSchematic): string[] {
  const declared = text.replace(/#.*/g, "");
  return readAll(documentsIn(config), "kernelModuleNames").flatMap((name) => {
    if (!extensionModules.includes(String(name)) || declared.includes(String(name))) return [];
    return (
      `a patch loads the kernel module ${name}, but no extension in ${file} provides it. ` +
      "Add the extension, or remove the module"
    );
  });
}

/** Describes the kernel arguments that a node may not get. A SecureBoot node never has GRUB. */
function* describeIgnoredArguments(
  { secureBoot }: Pick<Cluster, "secureBoot">,
  config: string,
  { file, text }: DeclaredSchematic,
) {
  const steps =
    `In a run without an upgrade, ${grubEdit}. Then upgrade, with the arguments in the ` +
    `schematic. See ${grubGuide}`;
  if (readSetting(documentsIn(config), "kernelArguments")) {
    yield `${pathOf("kernelArguments", "legacy")} has no effect on a running node, and is lost ` +
      `when Talos is upgraded. ${steps}`;
  } else if (!secureBoot && grubIgnoresSchematic(config) && schematicArgumentsOf(text).length > 0) {
    yield `a node that boots with GRUB ignores the kernel arguments in ${file}. ${steps}`;
  }
}
