/** Shared by the unit and integration tests named forms.test.ts. */

import { stringify } from "yaml";
import { readStack } from "../../../lib/config/load.ts";
import { documentWith } from "../../../lib/machine-config/forms.ts";
import { defaultSettings, project } from "../../support/project.ts";

export async function render(stack: object, ...patches: string[]): Promise<string> {
  const files = patches.map((text, index) => [`patches/global/${index}.yaml`, text]);
  const { configs } = await readStack(project(Object.fromEntries(files)), "Pulumi.home.yaml", {
    ...defaultSettings,
    nodes: defaultSettings.nodes.slice(0, 1),
    ...stack,
  });
  return configs.get("c1") ?? "";
}

export const extraMounts = stringify(
  documentWith("machine.kubelet.extraMounts", [
    { destination: "/var/lib/longhorn", source: "/var/lib/longhorn", type: "bind" },
  ]),
);
export const kubeletDocument = stringify(documentWith("KubeletConfig.config.maxPods", 200));
