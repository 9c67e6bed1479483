/** Chooses the runs of the acceptance workflow from the tags of Talos's releases. */
import semver from "semver";
import { overrideFor } from "../../lib/config/checks.ts";
import { UserError } from "../../lib/util/errors.ts";
import { isKnownTalos, minorOf, truncateToMinor } from "../../lib/util/versions.ts";

/** One run, on its own machines. */
export interface Run {
  /** The Talos that the machines boot, and that creates the cluster. */
  readonly from: string;
  /** The Talos that the run ends with. There is no upgrade if it equals `from`. */
  readonly to: string;
  /** The stack's `allow`, as JSON. */
  readonly allow: string;
}

const isRelease = (tag: string) => !semver.prerelease(tag);
const newestOf = (tags: readonly string[]) =>
  semver.rsort(tags.filter((tag) => semver.valid(tag)))[0];

/** Returns the newest release, and the newest prerelease unless a release has superseded it. */
export function newestVersions(tags: readonly string[]): string[] {
  const release = newestOf(tags.filter(isRelease));
  if (!release) throw new UserError("The list of Talos's releases is empty.");
  return [...new Set([release, newestOf(tags) as string])];
}

/**
 * Returns the runs that create a cluster on a version's minor version, and upgrade one to that
 * version. For a later patch version, one run does both.
 */
export function runsFor(version: string, tags: readonly string[]): Run[] {
  const run = (from: string): Run => {
    const unknown = new Set(
      [from, version].filter((each) => !isKnownTalos(each)).map(truncateToMinor),
    );
    const overrides = [...unknown].map((minor) => overrideFor("unknown-talos", minor));
    return { from, to: version, allow: JSON.stringify(overrides) };
  };
  if (semver.patch(version) > 0) return [run(`${truncateToMinor(version)}.0`)];
  const previous = newestOf(
    tags.filter((tag) => isRelease(tag) && minorOf(tag) === minorOf(version) - 1),
  );
  if (!previous) throw new UserError(`No release of Talos can be upgraded to ${version}.`);
  return [run(version), run(previous)];
}

// Usage: node tests/acceptance/matrix.ts <version or "newest"> <tags...>
if (import.meta.main) {
  const [target = "", ...tags] = process.argv.slice(2);
  const versions = target === "newest" ? newestVersions(tags) : [target];
  console.log(JSON.stringify(versions.flatMap((version) => runsFor(version, tags))));
}
