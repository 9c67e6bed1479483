/**
 * How the rollout reads and rewrites machine configs. A config's "live part" has only the changes
 * that need no reboot. "Protected" settings are those whose manual changes phoebe undoes only with
 * consent.
 */

import { beforeAll, describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import { type Bundle, bundleValues } from "../../../lib/config/secrets/bundle.ts";
import { livePartOf } from "../../../lib/machine-config/impact.ts";
import {
  controlPlaneVersionsIn,
  keepKubernetesVersions,
} from "../../../lib/machine-config/kubernetes-versions.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";
import { prevents } from "../../../lib/rollout/model/finding.ts";
import { showChanges } from "../../../lib/rollout/model/show-changes.ts";
import { checkKubePrism } from "../../../lib/rollout/validation/lost-access.ts";
import { committed } from "../../support/committed.ts";
import { runTool } from "../../support/programs.ts";
import { defaultSettings } from "../../support/project.ts";
import { generateWithTalosctl, parseConfig } from "../../support/talosctl.ts";

const yaml = (...contents: object[]) => contents.map((content) => stringify(content)).join("---\n");

let bundle: Bundle;
beforeAll(async () => {
  // This version's keys are quick to generate.
  bundle = await generateSecrets("v1.6");
});

describe.each(["v1.13", "v1.14"])(
  "a config that talosctl generates for Talos %s",
  (talosContract) => {
    const document = (kind: string, content: object) =>
      `---\n${yaml({ apiVersion: "v1alpha1", kind, ...content })}`;
    const firewall = document("NetworkDefaultActionConfig", { ingress: "block" });
    const environment = document("EnvironmentConfig", { variables: { A: "1" } });
    let active: string;

    beforeAll(async () => {
      const patch = yaml({
        machine: {
          files: [{ path: "/var/old", op: "create", permissions: 0o644, content: "a\n b\n" }],
        },
        cluster: { etcd: { extraArgs: { "election-timeout": "5000" } } },
      });
      active = await generateWithTalosctl(
        parseCluster({ ...defaultSettings, talosContract }),
        "controlplane",
        [patch],
        bundle,
      );
    });

    test("has the KubePrism port that a release may rely on", () => {
      const cilium = { release: "kube-system/cilium", port: 7445 };
      const refusalsFor = (declared: string) =>
        checkKubePrism([{ active, declared }], [cilium]).filter(prevents);
      expect(refusalsFor(active + firewall)).toEqual([]);
      expect(refusalsFor(active.replace("port: 7445", "port: 7446"))).toHaveLength(1);
    });

    test("has a valid live part, without the changes that need a reboot", async () => {
      const edited = active
        .replace("/var/old", "/var/new")
        .replace('"5000"', '"6000"')
        .replace("machine:\n", "machine:\n    env: { B: b }\n");
      const live = livePartOf(active, edited + environment + firewall, `${talosContract}.1`);
      expect(parseConfig(live)).toEqual(parseConfig(active + firewall));
      await runTool("talosctl", ["validate", "--mode=metal", "--config=/dev/stdin"], {
        inputs: [live],
      });
    });

    test("keeps a document in its live part if removing that needs a reboot", () => {
      const live = livePartOf(active + environment, active + firewall, `${talosContract}.1`);
      expect(parseConfig(live)).toEqual(parseConfig(active + firewall + environment));
    });

    test("can be rewritten to keep each component's running Kubernetes version", () => {
      const old = active.replaceAll(defaultSettings.kubernetesVersion, "v1.36.1");
      const halfUpgraded = old.replace("kube-apiserver:v1.36.1", "kube-apiserver:v1.37.3");
      expect(controlPlaneVersionsIn([halfUpgraded])).toEqual(["v1.36.1", "v1.37.3"]);
      expect(keepKubernetesVersions(active, halfUpgraded, "v1.36.1")).toBe(halfUpgraded);
      expect(keepKubernetesVersions(active, "", "v1.36.1")).toBe(old);
    });

    test("shows none of its keys and tokens in a plan", () => {
      const shown = JSON.stringify(
        showChanges([...changesBetween("", active), ...changesBetween(active, "")], committed),
      );
      for (const [path, secret] of bundleValues(bundle))
        expect(shown.includes(secret), path).toBe(false);
      expect(shown).not.toContain("PRIVATE KEY");
    });
  },
);
