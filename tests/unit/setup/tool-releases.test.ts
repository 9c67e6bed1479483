import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { helmCli, kubernetesVersions, pulumi } from "../../../lab/tools.ts";
import { plainSchematic } from "../../../lib/clients/talos/api.ts";
import { readApps } from "../../../lib/config/apps/read.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { defaultVersions, previousKubernetes } from "../../../lib/setup/tool-releases.ts";
import { packageRoot } from "../../../lib/util/paths.ts";
import { truncateToMinor } from "../../../lib/util/versions.ts";

test("a project gets the versions that the lab runs", () => {
  // The lab runs this stack too. Users who follow the README have edited Pulumi.lab.yaml.
  const { talosVersion, kubernetesVersion } = readStackFile(packageRoot, "Pulumi.homelab.yaml");
  expect(defaultVersions).toMatchObject({
    talos: talosVersion,
    kubernetes: kubernetesVersion,
    pulumi: pulumi().version,
    helm: helmCli(4).version,
  });
  expect(kubernetesVersions()).toContain(previousKubernetes);
});

test("a project gets the minor version of Cilium that has run on real Talos", () => {
  const cilium = readApps(packageRoot, "apps").releases.find(({ cni }) => cni);
  const minor = truncateToMinor(cilium?.version ?? expect.unreachable());
  expect(readFileSync("docs/status.md", "utf8")).toContain(`Cilium ${minor}.`);
});

test.each(["amd64", "arm64"])("the guide links to the %s ISO of a project's Talos", (arch) => {
  expect(readFileSync("docs/guides/create-a-cluster.md", "utf8")).toContain(
    `https://factory.talos.dev/image/${plainSchematic}/${defaultVersions.talos}/metal-${arch}.iso`,
  );
});
