/** The example of the guide for Argo CD. Its rebuild check is in project-runs.ts. */
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { readApps } from "../../../lib/config/apps/read.ts";
import { packageRoot } from "../../../lib/util/paths.ts";
import { git, project } from "../../support/project.ts";

/** Copies the example into a git repository, and returns its folder and its project's. */
function copyExample() {
  const gitRoot = project({ "apps/kube-system/cilium/release.yaml": undefined });
  cpSync(join(packageRoot, "docs/examples/argo-cd"), gitRoot, { recursive: true });
  git(gitRoot, "init", "--quiet");
  return { gitRoot, root: join(gitRoot, "talos") };
}

test("each Application installs what the bootstrap installed", () => {
  const { gitRoot, root } = copyExample();
  const read = (path: string) => parse(readFileSync(join(gitRoot, path), "utf8"));
  const { releases } = readApps(root, "apps");
  expect(releases).toHaveLength(2);

  for (const release of releases) {
    const { sources, destination } = read(`kubernetes/applications/${release.name}.yaml`).spec;
    const [{ repoURL, chart, targetRevision, helm }] = sources;
    expect(release).toMatchObject({
      repository: repoURL,
      chart,
      version: targetRevision,
      name: helm.releaseName,
      namespace: destination.namespace,
    });
    expect(release.values).toEqual(read(helm.valueFiles[0].replace("$git/", "")));
  }
});
