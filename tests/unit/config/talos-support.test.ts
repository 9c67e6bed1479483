/** The supported range of Talos, and the settings that stop working in Talos 1.15. */

import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { talosctl } from "../../../lab/tools.ts";
import { clusterWarnings, parseCluster } from "../../../lib/config/cluster.ts";
import { nodeVersionWarnings } from "../../../lib/config/node-versions.ts";
import { endsDefaultDhcp, providesAddress } from "../../../lib/machine-config/network.ts";
import { findOutdatedSettings } from "../../../lib/machine-config/talos-changes.ts";
import { findSupportWarning, supportedTalos } from "../../../lib/util/versions.ts";
import { settingsOf } from "./talos-support.fixtures.ts";

describe("the supported range", () => {
  test.each([
    ["v1.12.9", "v1.35.1", ["is older than v1.13, the oldest Talos that phoebe supports"]],
    ["v1.13.0", "v1.35.1", []],
    ["v1.14.7", "v1.37.3", []],
    ["v1.15.0", "v1.33.0", []],
    ["v1.15.9", "v1.38.1", []],
    ["v1.16.0", "v1.20.0", ["wiping need an override"]],
  ])("Talos %s with Kubernetes %s is valid, and warns: %j", (talos, kubernetes, expected) => {
    const warnings = clusterWarnings(parseCluster(settingsOf(talos, kubernetes)));
    expect(warnings.map(({ detail }) => detail)).toEqual(
      expected.map((text) => expect.stringContaining(text)),
    );
  });

  test.each(["v1.32.9", "v1.39.0"])("Talos 1.15 refuses Kubernetes %s", (kubernetes) => {
    expect(() => parseCluster(settingsOf("v1.15.0", kubernetes))).toThrow(
      "Talos 1.15 supports Kubernetes 1.33 to 1.38",
    );
  });

  test.each([
    ["v1.13.3", "v1.12.9", "the oldest Talos that phoebe supports"],
    ["v1.15.0", "v1.16.0", "wiping need an override"],
  ])(
    "in a stack with Talos %s, a node with %s gets the warning",
    (stack, talosVersion, warning) => {
      const cluster = { ...settingsOf(stack, "v1.35.1"), nodes: [{ talosVersion }] };
      expect(nodeVersionWarnings(cluster).at(-1)?.detail).toContain(warning);
    },
  );

  test("it has the version that the lab pins", () => {
    expect(findSupportWarning(talosctl().version)).toBeUndefined();
  });

  test.each(["install", "upgrade"])("the guide %s.md states it", (guide) => {
    expect(readFileSync(`docs/guides/${guide}.md`, "utf8")).toContain(
      `Talos ${supportedTalos.oldest.slice(1)} to ${supportedTalos.newest.slice(1)}`,
    );
  });
});

describe("Talos 1.15", () => {
  const configOf = (...documents: object[]) =>
    documents.map((each) => stringify(each)).join("---\n");
  const warningsFor = (talosVersion: string, ...configs: string[]) =>
    findOutdatedSettings(
      configs.map((config, index) => ({ hostname: `n${index}`, talosVersion, config })),
    ).map(({ hostnames, detail }) => `${hostnames}: ${detail}`);

  const asDocument = (content: string) =>
    configOf({ kind: "CRICustomizationConfig", name: "a", content });
  const asFile = (content: string, path = "/etc/cri/conf.d/20-customization.part") =>
    configOf({ machine: { files: [{ path, content }] } });

  test.each(["metrics", "grpc", "ttrpc"])("ignores containerd's [%s]", (section) => {
    const toml = `[${section}]\n  address = "a"\n`;
    const configs = [asDocument(toml), asFile(toml), asFile(toml, "/var/other.toml")];
    expect(warningsFor("v1.15.0", ...configs)).toEqual([
      expect.stringContaining(`n0,n1: Talos v1.15 silently ignores [${section}]`),
    ]);
    expect(warningsFor("v1.14.7", ...configs)).toEqual([]);
  });

  test("reads the sections that replace them", () => {
    const toml = '# [metrics]\n[plugins."io.containerd.server.v1.metrics"]\n';
    expect(warningsFor("v1.15.0", asDocument(toml))).toEqual([]);
  });

  test.each([
    [
      { cluster: { proxy: { mode: "ipvs" } } },
      { cluster: { proxy: { mode: "ipvs", disabled: true } } },
    ],
    [
      { kind: "KubeProxyConfig", mode: "ipvs" },
      { kind: "KubeProxyConfig", mode: "ipvs", enabled: false },
    ],
  ])("needs the IPVS module on every node with %j", (enabled, disabled) => {
    const module = { kind: "KernelModuleConfig", name: "ip_vs" };
    const worker = configOf({ machine: { type: "worker" } });
    expect(warningsFor("v1.15.0", configOf(enabled, module), worker)).toEqual([
      expect.stringMatching(/^n1: kube-proxy uses IPVS/),
    ]);
    expect(warningsFor("v1.14.7", configOf(enabled), worker)).toEqual([]);
    expect(warningsFor("v1.15.0", configOf(disabled), worker)).toEqual([]);
  });

  test.each([
    ["MacVLANConfig", true],
    ["VXLANConfig", false],
  ])("a %s ends the default DHCP. Its address reaches the network: %s", (kind, expected) => {
    const config = configOf({ kind, name: "a", addresses: [{ address: "192.0.2.1/24" }] });
    expect([endsDefaultDhcp(config), providesAddress(config)]).toEqual([true, expected]);
  });
});
