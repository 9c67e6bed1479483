/** etcd's settings obey the same rules in `cluster.etcd` and in the documents of Talos 1.15. */
import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { findFormProblems } from "../../../lib/config/machines/patch-checks.ts";
import {
  contractWithForm,
  formsOf,
  settingsInNonDefaultForm,
  settingUsagesIn,
} from "../../../lib/machine-config/forms.ts";
import {
  findClusterMismatches,
  findImmutableChanges,
} from "../../../lib/machine-config/immutable.ts";
import { livePartOf, modeOf, needsTry, restartsEtcd } from "../../../lib/machine-config/impact.ts";
import { bothForms, factAbout } from "../../../lib/machine-config/lookup.ts";
import { changesBetween, rawDocumentsIn } from "../../../lib/machine-config/parse.ts";
import type { Form } from "../../../lib/machine-config/settings/row.ts";
import { findUnmatchedFilters } from "../../../lib/machine-config/subnet-filters.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { showChanges } from "../../../lib/rollout/model/show-changes.ts";
import { findRemovalWarnings } from "../../../lib/rollout/validation/removals.ts";
import { SecretExtractor } from "../../../lib/setup/import/secrets.ts";
import { committed } from "../../support/committed.ts";

const talos = "v1.15.0";
const pem = (label: string, body: string) =>
  `-----BEGIN ${label}-----\n${body}\n-----END ${label}-----\n`;
const base64 = (text: string) => Buffer.from(text).toString("base64");

interface Etcd {
  readonly ca?: string;
  readonly [key: string]: unknown;
}

const keyOf = (ca: string) => pem("EC PRIVATE KEY", `key-of-${ca}`);

function config(form: Form, { ca = "ours", ...member }: Etcd = {}): string {
  const [cert, key] = [pem("CERTIFICATE", ca), keyOf(ca)];
  const main = { machine: { type: "controlplane" }, cluster: { clusterName: "home" } };
  const etcd = { ca: { crt: base64(cert), key: base64(key) }, ...member };
  const documents =
    form === "legacy"
      ? [{ ...main, cluster: { ...main.cluster, etcd } }]
      : [
          main,
          { apiVersion: "v1alpha1", kind: "EtcdCAConfig", issuingCA: { cert, key } },
          { apiVersion: "v1alpha1", kind: "EtcdMemberConfig", ...member },
        ];
  return documents.map((document) => stringify(document)).join("---\n");
}

const edits = [
  { image: "registry.k8s.io/etcd:v3.7.3" },
  { extraArgs: { "election-timeout": "5000" } },
  { advertisedSubnets: ["198.51.100.0/24"] },
  { listenSubnets: ["198.51.100.0/24"] },
];
const allEdits = Object.assign({}, ...edits);

const warningsFor = (active: string, machineConfig: string) =>
  findRemovalWarnings({ machineConfig } as NodeSpec, active).map(({ message }) => message);

describe.each(bothForms.flatMap((from) => bothForms.map((to) => [from, to] as const)))(
  "from the %s form to the %s form",
  (from, to) => {
    const active = config(from);

    test.each(edits)("setting or removing %j restarts etcd, and needs no try mode", (edit) => {
      for (const [before, after] of [
        [active, config(to, edit)],
        [config(from, edit), config(to)],
      ] as const) {
        const changes = changesBetween(before, after);
        expect([modeOf(changes, talos), restartsEtcd(before, after, talos)]).toEqual([
          "restart",
          true,
        ]);
        expect(needsTry(changes, talos)).toBe(false);
      }
    });

    test("the same settings restart nothing", () => {
      expect(restartsEtcd(config(from, allEdits), config(to, allEdits), talos)).toBe(false);
    });

    test("no part of an edit is tried, or applied before a reboot", () => {
      expect(changesBetween(active, livePartOf(active, config(to, allEdits), talos))).toEqual([]);
    });

    test("another CA is refused, and is not imported with this cluster", () => {
      const other = config(to, { ca: "theirs" });
      expect(findImmutableChanges(active, other)).toMatchObject([{ check: "immutable-setting" }]);
      expect(findClusterMismatches(active, other)).toEqual([
        to === "legacy" ? "cluster.etcd.ca.crt" : "EtcdCAConfig.issuingCA.cert",
      ]);
    });

    test("the same values cause no reboot, refusal or warning", () => {
      const [before, after] = [config(from, allEdits), config(to, allEdits)];
      expect(modeOf(changesBetween(before, after), talos)).not.toBe("reboot");
      expect(findImmutableChanges(before, after)).toEqual([]);
      expect(findClusterMismatches(before, after)).toEqual([]);
      expect(warningsFor(before, after)).toEqual([]);
    });

    test("subnets without the node's address are found", () => {
      const section = to === "legacy" ? "cluster.etcd" : "EtcdMemberConfig";
      expect(findUnmatchedFilters(config(to, allEdits), ["192.0.2.1"])).toMatchObject([
        { path: `${section}.advertisedSubnets` },
        { path: `${section}.listenSubnets` },
      ]);
    });

    test("a preview shows neither key", () => {
      const shown = JSON.stringify(
        showChanges(changesBetween(active, config(to, { ca: "theirs" })), committed),
      );
      expect(shown).not.toContain("key-of-");
      for (const ca of ["ours", "theirs"]) expect(shown).not.toContain(base64(keyOf(ca)));
    });
  },
);

describe.each(bothForms)("in the %s form", (form) => {
  test("an import keeps the CA's key out of the patches", () => {
    const extractor = new SecretExtractor("vault", [], new Map());
    extractor.extract(rawDocumentsIn(config(form)), new Map());
    const key = keyOf("ours");
    expect([...extractor.values.values()]).toContain(form === "legacy" ? base64(key) : key);
  });

  test("an import puts it with Kubernetes's settings, and keeps it from future workers", () => {
    const path = form === "legacy" ? ["cluster", "etcd"] : ["EtcdMemberConfig"];
    expect([factAbout(path, "topic"), factAbout(path, "forControlPlane")]).toEqual([
      "kubernetes",
      true,
    ]);
  });

  test("a control plane node's defaults are converted if the contract has the other form", () => {
    const { etcd } = formsOf(settingUsagesIn(rawDocumentsIn(config(form)).values()));
    const [same, other] = form === "legacy" ? ["v1.14", "v1.15"] : ["v1.15", "v1.14"];
    expect(settingsInNonDefaultForm({ etcd }, same, "controlplane")).toEqual([]);
    expect(settingsInNonDefaultForm({ etcd }, other, "controlplane")).toEqual(["etcd"]);
    expect(settingsInNonDefaultForm({ etcd }, other, "worker")).toEqual([]);
  });
});

test.each([
  [
    "adds a key that only the document has",
    config("legacy"),
    config("document", { manualLearnerPromotion: true }),
  ],
  [
    "drops a key that only cluster.etcd has",
    config("legacy", { subnet: "192.0.2.0/24" }),
    config("document"),
  ],
  ["removes the member", config("document"), config("document").replace(/---\n[^-]*$/, "")],
])("an edit that %s is not a mere move", (_, before, after) => {
  expect(restartsEtcd(before, after, talos)).toBe(true);
});

test.each(edits)("up to Talos 1.14, %j takes effect with a reboot instead", (edit) => {
  const [before, after] = [config("legacy"), config("legacy", edit)];
  expect(modeOf(changesBetween(before, after), "v1.14.9")).toBe("reboot");
  expect(restartsEtcd(before, after, "v1.14.9")).toBe(false);
});

test.each([
  [{}, false],
  [{ advertisedSubnets: ["198.51.100.0/24"] }, true],
  [{ listenSubnets: ["198.51.100.0/24"] }, true],
])("with %j, a further address restarts etcd: %s", (member, expected) => {
  const link = { kind: "LinkConfig", name: "eth1", addresses: [{ address: "198.51.100.7/24" }] };
  const before = config("document", member);
  expect(restartsEtcd(before, `${before}---\n${stringify(link)}`, talos)).toBe(expected);
});

describe("patches", () => {
  const usagesOf = (file: string, document: object) =>
    settingUsagesIn([document]).map((usage) => ({ ...usage, file }));
  const member = usagesOf("a.yaml", { kind: "EtcdMemberConfig" });

  test("cannot use the documents before Talos 1.15", () => {
    expect(findFormProblems(member, "v1.15.0")).toEqual([]);
    expect(findFormProblems(member, "v1.14.1")).toMatchObject([
      { detail: expect.stringMatching(/EtcdMemberConfig needs Talos v1.15.* Use cluster.etcd/) },
    ]);
  });

  test("cannot use both forms", () => {
    const legacy = usagesOf("b.yaml", { cluster: { etcd: { extraArgs: {} } } });
    expect(findFormProblems([...member, ...legacy], talos)).toEqual([
      {
        path: "b.yaml",
        detail: expect.stringContaining("Replace cluster.etcd.extraArgs with EtcdMemberConfig"),
      },
    ]);
  });

  test("cannot leave a control plane node without a member, which Talos accepts", () => {
    const deleted = usagesOf("b.yaml", { kind: "EtcdMemberConfig", $patch: "delete" });
    const ca = usagesOf("c.yaml", { kind: "EtcdCAConfig" });
    for (const usages of [deleted, [...member, ...deleted], [...deleted, ...ca]])
      expect(findFormProblems(usages, talos)).toEqual([
        {
          path: "b.yaml",
          detail: expect.stringMatching(/^deleting EtcdMemberConfig turns etcd off/),
        },
      ]);

    const legacy = usagesOf("c.yaml", { cluster: { etcd: { extraArgs: {} } } });
    expect(findFormProblems([...deleted, ...member], talos)).toEqual([]);
    expect(findFormProblems([...member, ...deleted, ...legacy], talos)).toEqual([]);
    expect(findFormProblems([...legacy, ...deleted], talos)).toEqual([]);
  });

  test("get the defaults of Talos 1.15 for etcd only, because Talos 1.14 refuses the others", () => {
    expect(contractWithForm("etcd", "document")).toBe("v1.15");
    expect(contractWithForm("kubePrism", "document")).toBe("v1.14");
  });
});
