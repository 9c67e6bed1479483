import { expect, test } from "vitest";
import { helmCli, pulumi } from "../../../lab/tools.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { defaultVersions } from "../../../lib/setup/tool-releases.ts";
import { packageRoot } from "../../../lib/util/paths.ts";

test("a project gets the versions that the lab runs", () => {
  // The lab runs this stack too. Users who follow the README have edited Pulumi.lab.yaml.
  const { talosVersion, kubernetesVersion } = readStackFile(packageRoot, "Pulumi.homelab.yaml");
  expect(defaultVersions).toMatchObject({
    talos: talosVersion,
    kubernetes: kubernetesVersion,
    pulumi: pulumi().version,
    helm: helmCli(4).version,
  });
});
