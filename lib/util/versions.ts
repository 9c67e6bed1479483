/**
 * Version comparison, compatibility and upgrade paths.
 *
 * @see CONTRIBUTING.md#support-a-new-minor-version
 */

// Import one function instead of all of semver: every process of a rollout loads this file.
import coerce from "semver/functions/coerce.js";
import { docLink } from "./paths.ts";

/** A full version, such as v1.14.1 or v1.14.0-rc.1. */
export const versionPattern = /^v(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z.-]+)?$/;

/** A minor version, such as v1.14. */
export const minorPattern = /^v(0|[1-9]\d*)\.(0|[1-9]\d*)$/;

/** What phoebe knows about one minor version of Talos. */
interface TalosMinor {
  readonly talos: string;
  /** The minor version of its default etcd. */
  readonly etcd: string;
  /** The newest Kubernetes that it supports. */
  readonly kubernetes: string;
}

/**
 * One row for each minor version of Talos, newest first. A row lets phoebe install, upgrade and wipe
 * that version (rollout/validation/unknown-talos.ts), so add it only once those have worked.
 *
 * @see `DefaultEtcdVersion` in https://github.com/siderolabs/talos/blob/v1.15.0/pkg/machinery/constants/constants.go
 */
const talosMinors: readonly [TalosMinor, ...TalosMinor[]] = [
  { talos: "v1.15", kubernetes: "v1.38", etcd: "3.7" },
  { talos: "v1.14", kubernetes: "v1.37", etcd: "3.7" },
  { talos: "v1.13", kubernetes: "v1.36", etcd: "3.6" },
  { talos: "v1.12", kubernetes: "v1.35", etcd: "3.6" },
  { talos: "v1.11", kubernetes: "v1.34", etcd: "3.6" },
];

/** The range of the rows. */
export const knownTalos = {
  oldest: (talosMinors.at(-1) as TalosMinor).talos,
  newest: talosMinors[0].talos,
};

/**
 * The minor versions of Talos that phoebe supports. An older one causes a warning, so that its
 * cluster can be imported and upgraded.
 */
export const supportedTalos = { oldest: "v1.13", newest: knownTalos.newest };

/**
 * How many minor versions Talos's installer can upgrade a host by.
 *
 * @see `MinimumHostUpgradeVersion` in https://github.com/siderolabs/talos/tree/v1.15.0/pkg/machinery/compatibility
 */
export const maxUpgradeMinors = 2;

/** Whether a version's minor version has a row. A prerelease counts as its minor version. */
export const isKnownTalos = (talosVersion: string) =>
  talosMinors.some(({ talos }) => talos === truncateToMinor(talosVersion));

/** Whether a version's minor version came after the newest row. */
export const isNewerThanKnown = (talosVersion: string) =>
  minorOf(talosVersion) > minorOf(knownTalos.newest);

/** Returns the minor version of a Talos version's etcd, such as `3.7`. Undefined if it is unknown. */
export const defaultEtcdOf = (talosVersion: string) =>
  talosMinors.find(({ talos }) => talos === truncateToMinor(talosVersion))?.etcd;

/** How many minor versions of Kubernetes each Talos supports. */
const supportedMinors = 6;

const minorsPerMajor = 1000;

/** Numbers the minor versions, for comparing and subtracting: v1.14.1 and v1.14 are both 1014. */
export function minorOf(version: string): number {
  const [major = 0, minor = 0] = version.replace(/^v/, "").split(".").map(Number);
  return major * minorsPerMajor + minor;
}

/** Drops the patch version and any suffix: `v1.14.0-rc.1` becomes `v1.14`. */
export const truncateToMinor = (version: string) => version.split(".", 2).join(".");

const formatMinor = (minor: number) =>
  `${Math.floor(minor / minorsPerMajor)}.${minor % minorsPerMajor}`;

/** Whether `a` precedes `b` in SemVer. False if either is not a version, such as `latest`. */
export function isOlder(a: string, b: string): boolean {
  if (a === b) return false;
  const [left, right] = [a, b].map((version) => coerce(version, { includePrerelease: true }));
  return Boolean(left && right && left.compare(right) < 0);
}

/** Whether `declared` is an earlier release of the same minor version as `running`. */
export const isPatchDowngrade = (running: string, declared: string) =>
  isOlder(declared, running) && minorOf(declared) === minorOf(running);

/** Whether `declared` belongs to the minor version right before that of `running`. */
export const isMinorDowngrade = (running: string, declared: string) =>
  minorOf(running) - minorOf(declared) === 1;

/** Returns the distinct versions in a list, oldest first. */
export const sortVersions = (versions: readonly string[]) =>
  [...new Set(versions)].sort((a, b) => Number(isOlder(b, a)) - Number(isOlder(a, b)));

/** Returns the warning about a Talos version that phoebe does not support, if it is one. */
export function findSupportWarning(talosVersion: string): string | undefined {
  const { oldest, newest } = supportedTalos;
  if (minorOf(talosVersion) < minorOf(oldest)) {
    return (
      `${talosVersion} is older than ${oldest}, the oldest Talos that phoebe supports. Upgrade ` +
      "it, one minor version at a time, before you make other changes"
    );
  }
  if (!isNewerThanKnown(talosVersion)) return undefined;
  return (
    `${talosVersion} is newer than ${newest}, the newest Talos that phoebe knows, so installing, ` +
    `upgrading and wiping need an override. See ${docLink("guides/upgrade.md#supported-versions")}`
  );
}

/**
 * Returns why a Talos version cannot run a Kubernetes version. Undefined if it can, or if that
 * Talos is too new to tell, which {@link findSupportWarning} reports.
 *
 * @see https://github.com/siderolabs/talos/tree/v1.14.1/pkg/machinery/compatibility
 */
export function findIncompatibility(
  talosVersion: string,
  kubernetesVersion: string,
): string | undefined {
  const [talos, kubernetes] = [minorOf(talosVersion), minorOf(kubernetesVersion)];
  const row = talosMinors.findLast((each) => minorOf(each.talos) >= talos);
  if (!row) return undefined;

  // Before the oldest row, each minor version of Talos also came with one of Kubernetes.
  const newest = minorOf(row.kubernetes) - (minorOf(row.talos) - talos);
  const oldest = newest - supportedMinors + 1;
  if (kubernetes >= oldest && kubernetes <= newest) return undefined;
  const range = `${formatMinor(oldest)} to ${formatMinor(newest)}`;
  return `Talos ${formatMinor(talos)} supports Kubernetes ${range}`;
}

/**
 * Returns why a version cannot be changed directly to another, or undefined if it can. Within a
 * minor version, either direction works. Talos's installer also accepts a host that runs the next
 * minor version.
 *
 * @see https://github.com/siderolabs/go-kubernetes/blob/main/kubernetes/upgrade/path.go
 */
export function findVersionPathProblem(
  product: "Talos" | "Kubernetes",
  running: string,
  declared: string,
): string | undefined {
  const [from, to] = [minorOf(running), minorOf(declared)];
  if (product === "Talos" && isMinorDowngrade(running, declared)) return undefined;
  if (to < from) {
    const distance = product === "Talos" ? "more than one minor version" : "a minor version";
    return (
      `${product} ${declared} is older than ${running}, which runs, and phoebe does not go back ` +
      `${distance}. Declare ${running}, or see ${docLink("guides/upgrade.md#go-back")}`
    );
  }
  if (to - from <= 1) return undefined;
  const skipped = Array.from({ length: to - from - 1 }, (_, index) => from + index + 1);
  const steps = [...skipped.map((minor) => `v${formatMinor(minor)}.x`), declared];
  return (
    `${product} must be upgraded one minor version at a time. ` +
    `From ${running}: first ${steps.join(", then ")}`
  );
}
