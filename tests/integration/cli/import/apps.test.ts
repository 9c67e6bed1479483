/** The apps that an import declares, and what it leaves to the user. */

import { basename } from "node:path";
import { expect, test } from "vitest";
import { readOptionalText } from "../../../../lib/util/reader.ts";
import { git } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { nodeConfig, readImported } from "../../setup/import/helpers.ts";

const helmRelease = (name: string, values = "{}", version = "1.0.0") => `
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: { name: ${name}, namespace: kube-system }
spec: { url: "oci://registry.example/${name}", ref: { tag: ${version} } }
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: ${name}, namespace: kube-system }
spec: { chartRef: { kind: OCIRepository, name: ${name} }, values: ${values} }
`;

/** Imports one node in a repository with some files. Helm is not installed. */
async function importIn(files: Record<string, string>, cluster: object) {
  const { text } = await nodeConfig("c1", "v1.13", { cluster });
  const { root, run } = cliProject({
    "Pulumi.home.yaml": undefined,
    "talsecret.yaml": undefined,
    "c1.yaml": text,
    ...files,
  });
  git(root, "init", "--quiet");
  const { stdout, stderr, exitCode } = await run("import", "c1.yaml", "--address", "c1=10.0.0.11");
  expect(exitCode, stderr).toBe(0);
  const rebuildFile = readOptionalText(root, "stacks/home/REBUILD.md") ?? "";
  return { stdout, rebuildFile, stack: await readImported(root) };
}

const noCni = { network: { cni: { name: "none" } } };

test("add-ons that Talos deploys get no release, and what a rebuild needs is one line", async () => {
  const names = ["cilium", "coredns", "flux-operator"];
  const files = Object.fromEntries(names.map((name) => [`flux/${name}.yaml`, helmRelease(name)]));
  const { stdout, rebuildFile, stack } = await importIn(files, {});

  expect(stack.releases).toMatchObject([{ name: "flux-operator", after: [] }]);
  expect(rebuildFile).toMatch(
    /cilium: is left out, because Talos deploys.*nothing to sync.*Not checked: [^\n]+\n +- \S+\n$/s,
  );
  expect(stdout.match(/.*rebuild.*/gi)).toEqual([
    expect.stringContaining("stacks/home/REBUILD.md"),
  ]);
  expect(stdout).toMatch(
    /^Back up stacks\/home\/talsecret.yaml: .*\nRead .*\n\n(.*\n)*Next: (.*\n)+ +pulumi up$/m,
  );
});

test("if Talos deploys everything that was found, no apps folder is mentioned", async () => {
  const { stdout, rebuildFile } = await importIn({ "flux/cilium.yaml": helmRelease("cilium") }, {});
  expect(stdout + rebuildFile).not.toContain("apps/ folder");
});

test.each(["flux/plex.yaml", ".flux/cilium.yaml"])(
  "a stack that does not use %s says why it manages only the nodes",
  async (path) => {
    const { rebuildFile } = await importIn({ [path]: helmRelease(basename(path, ".yaml")) }, noCni);
    expect(rebuildFile).toContain(`- Flux's files: are not used (${path}, for example), because `);
  },
);

test("a release that clashes with an add-on of Talos is written, but not used", async () => {
  const files = { "flux/cilium.yaml": helmRelease("cilium", "{ kubeProxyReplacement: true }") };
  const { rebuildFile, stack } = await importIn(files, noCni);
  expect(stack.releases).toEqual([]);
  expect(rebuildFile).toMatch(
    /cilium\/release.yaml: cannot be evaluated: .*Talos deploys kube-proxy/,
  );
});

test("a repository with Applications is pointed to the guide for Argo CD", async () => {
  const files = { "argo/root.yaml": "apiVersion: argoproj.io/v1alpha1\nkind: Application\n" };
  const { rebuildFile } = await importIn(files, noCni);
  expect(rebuildFile).toMatch(/- Argo CD: .*guides\/add-an-app.md#use-argo-cd/s);
});
