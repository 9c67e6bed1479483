/** Which versions go together. For a new minor version: docs/decisions.md#when-a-new-minor-version-comes */

/** A full version, such as v1.14.1 or v1.14.0-rc.1. */
export const versionPattern = /^v(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z.-]+)?$/;
export const minorPattern = /^v(0|[1-9]\d*)\.(0|[1-9]\d*)$/;

/** The minor version as one number that can be compared: 1013 for v1.14.1. */
export function minorOf(version: string): number {
  const [major = 0, minor = 0] = version.replace(/^v/, "").split(".").map(Number);
  return major * 1000 + minor;
}

/** Whether `a` comes before `b`. A pre-release comes before its release. */
export function isOlder(a: string, b: string): boolean {
  if (a === b) return false;
  const parts = (version: string) => {
    const [numbers = "", ...rest] = version.replace(/^v/, "").split("-");
    return [...numbers.split(".").map(Number), rest.length === 0 ? 1 : 0];
  };
  const [left, right] = [parts(a), parts(b)];
  const index = left.findIndex((number, i) => number !== right[i]);
  return index < 0
    ? a.localeCompare(b, "en", { numeric: true }) < 0
    : (left[index] ?? 0) < (right[index] ?? 0);
}

/** The newest minor version of Talos that is known here. With a newer one there is a warning, and nothing is refused. */
export const newestTalos = "v1.14";

/** Talos supports six minors of Kubernetes: 1.13 supports 1.31 to 1.36 (see its support matrix). */
export function pairProblem(talosVersion: string, kubernetesVersion: string): string | undefined {
  const newest = minorOf(talosVersion) + 23;
  const minor = minorOf(kubernetesVersion);
  if ((minor <= newest && minor > newest - 6) || minorOf(talosVersion) > minorOf(newestTalos))
    return undefined;
  return `Talos ${short(talosVersion)} supports Kubernetes 1.${newest - 1005} to 1.${newest - 1000}`;
}

/** Why Talos cannot be upgraded from what runs to what is declared, in one step. */
export function talosPathProblem(running: string, declared: string): string | undefined {
  if (isOlder(declared, running)) {
    return `Talos ${declared} is older than ${running}, which runs. To go back all the same: docs/runbook.md#an-older-talos`;
  }
  return skippedMinors("Talos", running, declared);
}

/** Why Kubernetes cannot be upgraded from what runs to what is declared, in one step. */
export function kubernetesPathProblem(running: string, declared: string): string | undefined {
  if (isOlder(declared, running)) {
    return `Kubernetes ${declared} is older than ${running}, which runs, and Kubernetes cannot go back: declare ${running} or a newer one`;
  }
  return skippedMinors("Kubernetes", running, declared);
}

function skippedMinors(what: string, running: string, declared: string): string | undefined {
  const [from, to] = [minorOf(running), minorOf(declared)];
  if (to - from <= 1) return undefined;
  const between = Array.from({ length: to - from - 1 }, (_, i) => `v1.${from - 1000 + i + 1}.x`);
  return `${what} is upgraded one minor version at a time, and ${running} runs: first ${[...between, declared].join(", then ")}`;
}

function short(version: string): string {
  const minor = minorOf(version);
  return `${Math.floor(minor / 1000)}.${minor % 1000}`;
}
