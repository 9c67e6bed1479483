/**
 * Many Talos settings have two forms: a legacy v1alpha1 key, and a separate document. The default
 * form depends on the contract, which is the Talos version that configs are generated for.
 */

import { expect, test } from "vitest";
import { stringify } from "yaml";
import { patchText } from "../../../lib/config/machines/patches.ts";
import { defaultForm, documentWith, twoFormSettings } from "../../../lib/machine-config/forms.ts";
import { pathOf } from "../../../lib/machine-config/lookup.ts";
import { changedPathsOf, changesBetween, documentsIn } from "../../../lib/machine-config/parse.ts";
import type { Form } from "../../../lib/machine-config/settings/row.ts";
import { formatChange } from "../../../lib/rollout/format/change.ts";
import { showEdit } from "../../../lib/rollout/model/show-changes.ts";
import { committed } from "../../support/committed.ts";
import { defaultSettings } from "../../support/project.ts";
import { extraMounts, kubeletDocument, render } from "../../unit/machine-config/forms.fixtures.ts";

test.each<[Form, string, string]>([
  ["document", "v1.13", "v1.14"],
  ["legacy", "v1.14", "v1.13"],
])(
  "the %s form on contract %s has the defaults of %s",
  async (form, talosContract, otherContract) => {
    // A patch selects a form by mentioning any one of its paths.
    const formSelectingPatches = twoFormSettings
      .filter((name) => !["discovery", "hostnameSource", "udevRules"].includes(name))
      .filter((name) => defaultForm(name, defaultSettings.talosVersion) === "document")
      .map((name) => documentWith(pathOf(name, form), null));
    formSelectingPatches.push(
      documentWith("DiscoveryServiceConfig default.endpoint", "https://a.example/"),
    );
    const switched = await render({ talosContract }, patchText(formSelectingPatches));

    const differences = changedPathsOf(
      changesBetween(switched, await render({ talosContract: otherContract })),
    );
    expect(differences.filter((path) => !/discovery/i.test(path)).sort()).toEqual([
      "FilesystemTrimConfig",
      "SecurityProfileConfig",
      "VolumeConfig",
    ]);
  },
);

test.each<[key: string, value: unknown, lines: string[]]>([
  [
    "cluster.apiServer.certSANs",
    ["k8s.example"],
    [
      "cluster.apiServer.certSANs:",
      "+ - k8s.example",
      // With legacy keys, the API server no longer answers anonymous health checks.
      "KubeAuthenticationConfig.configuration.anonymous.conditions:",
      ...["livez", "readyz", "healthz"].map((path) => `- - path: /${path}`),
      "KubeAuthenticationConfig.configuration.anonymous.enabled: true → (unset)",
    ],
  ],
  ["machine.kubelet.extraArgs.v", "2", ['machine.kubelet.extraArgs.v: (unset) → "2"']],
  ["machine.nodeLabels.zone", "a", ['machine.nodeLabels.zone: (unset) → "a"']],
  ["cluster.scheduler.extraArgs.v", "2", ['cluster.scheduler.extraArgs.v: (unset) → "2"']],
  ["cluster.controllerManager.env", {}, []],
  ["cluster.proxy.disabled", true, []],
  ["cluster.coreDNS.disabled", true, []],
  ["cluster.network.cni.name", "none", []],
  ["machine.features.kubePrism.port", 7445, []],
  ["machine.features.hostDNS.enabled", true, []],
])("the plan for %s on a new cluster shows only what differs", async (key, value, lines) => {
  const stack = { talosContract: "v1.14" };
  const edited = await render(stack, stringify(documentWith(key, value)));
  const [first, ...others] = showEdit(await render(stack), edited, committed);
  expect(first).toHaveProperty("newForm");
  expect(others.flatMap((change) => formatChange(change))).toEqual(lines);
});

test("OIDC in a document gives an older cluster the form in which Talos reads it", async () => {
  const patch = documentWith("KubeAuthenticationConfig.configuration.anonymous.enabled", true);
  const documents = documentsIn(await render({ talosContract: "v1.13" }, stringify(patch)));
  expect(documents.has("KubeAPIServerConfig")).toBe(true);
});

test("machine.kubelet.extraMounts works with contract v1.14", async () => {
  const documents = documentsIn(await render({ talosContract: "v1.14" }, extraMounts));
  expect(documents.get("")).toMatchObject({
    machine: { kubelet: { image: "ghcr.io/siderolabs/kubelet:v1.37.3", extraMounts: [{}] } },
  });
  expect(documents.has("KubeNodeConfig")).toBe(true);
});

test("a later patch can delete one form and write the other", async () => {
  const deletion = "machine: { kubelet: { $patch: delete } }";
  expect(await render({}, extraMounts, deletion, kubeletDocument)).toContain("maxPods: 200");
});

test("a private discovery service does not add the public one", async () => {
  const patch = documentWith("DiscoveryServiceConfig own.endpoint", "https://discovery.example/");
  expect(await render({}, stringify(patch))).not.toContain("discovery.talos.dev");
});

test.each([
  ["v1.13", 'disk.serial == "S1"', 'match: disk.serial == "S1"'],
  ["v1.14", { serial: "S1" }, "serial: S1"],
])("contract %s takes the installDisk %j", async (talosContract, installDisk, expected) => {
  const nodes = [{ ...defaultSettings.nodes[0], installDisk }];
  expect(await render({ talosContract, nodes })).toContain(expected);
});
