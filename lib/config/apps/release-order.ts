import { ConfigError, didYouMean, type Problem } from "../../util/config-error.ts";
import { type Release, releaseKeyOf } from "./types.ts";

/**
 * Sorts releases into install order: CRD-only releases, the CNI, then the others. Each comes after
 * the dependencies in its `after` list.
 *
 * @throws {ConfigError} For an unknown release, a cycle or a second CNI.
 */
export function sortReleases(releases: readonly Release[]): Release[] {
  const problems = releases.flatMap((release) => findOrderProblems(release, releases));
  if (problems.length > 0) throw new ConfigError("apps", problems);

  const byKey = new Map(releases.map((release) => [releaseKeyOf(release), release]));
  const sorted = new Set<Release>();
  const visit = (key: string, dependents: readonly string[]) => {
    const release = byKey.get(key) as Release;
    const path = [...dependents, key];
    if (sorted.has(release)) return;
    if (dependents.includes(key)) {
      const detail = `forms a cycle: ${path.join(" → ")}`;
      throw new ConfigError(`${release.folder}/release.yaml`, [{ path: "after", detail }]);
    }
    for (const dependency of release.after) visit(dependency, path);
    sorted.add(release);
  };

  const first = [
    ...releases.filter(({ lifecycle }) => lifecycle === "crds"),
    ...releases.filter(({ cni }) => cni),
  ];
  for (const key of [...first.map(releaseKeyOf), ...[...byKey.keys()].sort()]) visit(key, []);
  return [...sorted];
}

function findOrderProblems(release: Release, releases: readonly Release[]): Problem[] {
  const file = `${release.folder}/release.yaml`;
  const keys = releases.map(releaseKeyOf);
  const problems: Problem[] = release.after
    .filter((key) => !keys.includes(key))
    .map((key) => ({
      path: `${file}: after`,
      value: key,
      detail: `is not a release of this stack${didYouMean(key, keys)}`,
    }));

  const cni = releases.find((each) => each.cni);
  if (release.cni && cni && cni !== release)
    problems.push({ path: `${file}: cni`, detail: `${releaseKeyOf(cni)} is already the CNI` });
  if (release.lifecycle === "crds" && (release.cni || release.after.length > 0))
    problems.push({ path: file, detail: "CRDs are created first. Remove cni and after" });
  return problems;
}
