/** What the plan in `pulumi preview` shows, and which secrets it hides. */

import { describe, expect, test } from "vitest";
import { formatChange } from "../../../../lib/rollout/format/change.ts";
import { formatPlan } from "../../../../lib/rollout/format/plan.ts";
import { refusal, warning } from "../../../../lib/rollout/model/finding.ts";
import type { Action } from "../../../../lib/rollout/model/plan.ts";
import { hideQuotedValues, showChanges } from "../../../../lib/rollout/model/show-changes.ts";
import { plan as planFrom } from "../../../../lib/rollout/plan/plan.ts";
import { registerSecrets } from "../../../../lib/util/redact.ts";
import { Simulation } from "../../../simulation/simulation.ts";
import { committed } from "../../../support/committed.ts";
import { planWith, sourcesOf, upgrade } from "./plans.ts";

describe("a plan", () => {
  /**
   * A config change that takes effect "now", or only reflects a "version" upgrade and is hidden.
   */
  const configure = (hostname: string, effect: "now" | "version"): Action => ({
    type: "config",
    hostname,
    phase: "apply",
    mode: "restart",
    tryFirst: true,
    changes: [{ path: "a.b", after: "1", effect }],
  });

  test("names the type of a removed document, even where all old values are hidden", () => {
    const before = { apiVersion: "v1alpha1", kind: "LinkConfig", name: "a", b: { kind: "c" } };
    const removal = { path: ["LinkConfig"], before, after: undefined };
    const changes = showChanges([removal], { lacksRecord: true });
    const action = { ...configure("c1", "now"), changes } as Action;
    expect(formatPlan(planWith({ work: { actions: [action] } })).slice(-3)).toEqual([
      "  LinkConfig/(redacted): removed",
      "  - b:",
      "  -   kind: (redacted)",
    ]);
  });

  test("is short, and in the order of the rollout", () => {
    const plan = planWith({
      shown: { etcdMembers: { names: ["c1", "c2", "c3"], source: "etcd" } },
      work: {
        kubernetesUpgrade: { from: "v1.35.1", to: "v1.36.0", manifests: [] },
        actions: [
          { ...upgrade, schematicChange: "unknown", hostname: "c1", phase: "upgrade" },
          configure("c1", "version"),
          configure("w1", "now"),
          configure("w2", "now"),
        ],
      },
    });
    expect(formatPlan(plan).slice(2)).toEqual([
      "etcd snapshot",
      "c1   Talos 1.14.1 → 1.14.2, new schematic: reboots (etcd keeps 2 of 3)",
      "  changes unknown: could not read the old schematic from the node or Image Factory",
      "Kubernetes 1.35.1 → 1.36.0: API servers one by one",
      "  From this step on, there is no way back to Kubernetes 1.35.",
      "w1   config: applied live, may restart services, in try mode first",
      "  a.b: (unset) → 1",
      "w2   config: applied live, may restart services, in try mode first; same as w1",
    ]);
  });

  const kubeletImage = {
    path: "machine.kubelet.image",
    before: "k:v1.35.1",
    effect: "now",
  } as const;
  const setsKubelet = (after: string) =>
    ({ ...configure("w1", "now"), changes: [{ ...kubeletImage, after }] }) as Action;

  test.each<[string, Action, string | undefined]>([
    ["an upgrade", { ...upgrade, hostname: "w1", phase: "apply" }, "w1"],
    ["a new kubelet", setsKubelet("k:v1.35.2"), "w1"],
    ["a kubelet from another registry", setsKubelet("mirror/k:v1.35.1"), undefined],
  ])(
    "lists a snapshot only where it is taken, for a config change and then %s",
    (_, action, next) => {
      const lines = formatPlan(planWith({ work: { actions: [configure("c1", "now"), action] } }));
      const afterSnapshot = lines.find((_, index) => lines[index - 1] === "etcd snapshot");
      expect(afterSnapshot?.slice(0, 2)).toBe(next);
    },
  );

  const reboot = (hostname: string): Action => ({ ...upgrade, hostname, phase: "upgrade" });
  const install = (hostname: string, disk: string): Action => ({
    type: "install",
    hostname,
    phase: "apply",
    disk,
    reinstall: false,
  });

  test.each<[string, string[], Action[]]>([
    [
      "2 nodes reboot. No disk is erased. The Kubernetes API stays up.",
      ["c1", "c2", "c3"],
      [reboot("c1"), configure("c1", "now"), reboot("w1")],
    ],
    [
      "1 node reboots. No disk is erased. The Kubernetes API is interrupted.",
      ["c1", "c2"],
      [reboot("c1")],
    ],
    [
      "No node reboots. No disk is erased. The Kubernetes API may be interrupted.",
      ["c1"],
      [configure("c1", "now")],
    ],
    [
      "No node reboots. Erases /dev/sda on c1, w1; /dev/vda on w2.",
      [],
      [install("c1", "/dev/sda"), install("w1", "/dev/sda"), install("w2", "/dev/vda")],
    ],
  ])("begins with a summary: %s", (summary, names, actions) => {
    const apiInterruption = summary.includes("is interrupted")
      ? ({ cause: "quorum", hostnames: ["c1"] } as const)
      : undefined;
    const shown = { etcdMembers: { names, source: "etcd" }, apiInterruption } as const;
    expect(formatPlan(planWith({ work: { actions }, shown }))[0]).toBe(summary);
  });

  test("says a warning once", () => {
    const plan = planWith({ shown: { warnings: [warning("a"), warning("a")] } });
    expect(formatPlan(plan)).toEqual(["Warning: a."]);
  });

  test("includes the errors and warnings about Helm releases", () => {
    const declared = new Simulation({ controlPlane: 0 }).stack.declare();
    const sources = sourcesOf(declared, {
      nodes: new Map(),
      api: { state: "unknown", reason: "" },
    });
    const plan = planFrom({
      ...sources,
      apps: { refusals: [refusal("cilium-ipam", "no")], warnings: ["is it right?"] },
    });
    expect(plan.prevented.refusals).toEqual([refusal("cilium-ipam", "no")]);
    expect(formatPlan(plan)).toEqual(["Warning: is it right?"]);
  });
});

describe("a change", () => {
  registerSecrets(["from-vault"]);
  /** Formats a change for a stack whose only known secret is "from-vault". */
  const show = (path: string, before: unknown, after: unknown) =>
    showChanges([{ path: path.split("."), before, after }], committed)
      .flatMap((change) => formatChange(change))
      .join("\n");

  test.each([
    ["machine.nodeLabels.rack", "a", "", '"a" → ""'],
    ["machine.time.servers", ["10.0.0.1", "a"], ["a"], "servers:\n- - 10.0.0.1\n  - a"],
    ["machine.time.servers", ["old.example"], ["new.example"], "old.example"],
    ["TimeSyncConfig.ntp.servers", ["old.example"], ["new.example"], "old.example"],
    ["machine.network.nameservers", ["1.1.1.1"], ["9.9.9.9"], "1.1.1.1"],
    ["machine.network.searchDomains", ["old.example"], ["new.example"], "old.example"],
    ["KubeClusterConfig.endpoint", "https://old:6443", "https://new:6443", "old:6443"],
    ["cluster.controlPlane.endpoint", "https://old:6443", "https://new:6443", "old:6443"],
    ["KubeServiceAccountConfig.issuer.issuerURL", "https://old", "https://new", "https://old"],
    ["LinkConfig.mtu", 1500, 9000, "1500 → 9000"],
    ["machine.install.disk", "/dev/sda", "/dev/sdb", "no effect until Talos is reinstalled"],
    ["cluster.inlineManifests", undefined, [{ name: "a" }], "updates its objects after the last"],
  ])("to %s shows its values and when it takes effect", (path, before, after, shown) => {
    expect(show(path, before, after)).toContain(shown);
  });

  test("shows where two long values differ", () => {
    const padding = "name, ".repeat(100);
    const line = show("machine.nodeLabels.a", `${padding}x${padding}`, `${padding}y${padding}`);
    expect(line).toMatch(/xname.* → .*yname/);
    expect(line.length).toBeLessThan(400);
  });

  test.each([
    ["after", "eth0", { mtu: 9000 }, ["LinkConfig/eth0: added", "+ mtu: 9000"]],
    ["before", "eth0", { mtu: 9000 }, ["LinkConfig/eth0: removed", "- mtu: 9000"]],
    ["before", "eth0", {}, ["LinkConfig/eth0: removed"]],
    ["before", "from-vault", {}, ["LinkConfig/(redacted): removed"]],
  ])("names a document that only exists %s in its heading: %s %j", (side, name, fields, lines) => {
    const document = { apiVersion: "v1alpha1", kind: "LinkConfig", name, ...fields };
    const change = { path: ["LinkConfig"], name, before: undefined, after: undefined };
    const shown = showChanges([{ ...change, [side]: document }], committed);
    expect(shown.flatMap((each) => formatChange(each))).toEqual(lines);
  });

  test("shows only the lines of a list that are near a difference", () => {
    const list = (middle: number) => [1, 2, 3, 4, middle, 6, 7, 8, 9];
    expect(show("A.b", list(5), list(0)).split("\n")).toEqual([
      "A.b:",
      "  …",
      "  - 3",
      "  - 4",
      "- - 5",
      "+ - 0",
      "  - 6",
      "  - 7",
      "  …",
    ]);
  });

  test("shows which of a list's secrets is replaced", () => {
    const files = (second: string) => [{ content: "one" }, { content: second }];
    expect(show("machine.files", files("two"), files("three")).split("\n")).toEqual([
      "machine.files:",
      "  - content: (redacted)",
      "- - content: (redacted)",
      "+ - content: (redacted, new)",
    ]);
  });

  test("says so if only the order of secrets changes", () => {
    expect(show("A.tokens", ["one", "two"], ["two", "one"])).toContain("only redacted values");
  });

  test.each([
    ["machine.token", "hunter2"],
    ["machine.env.ANYTHING", "hunter2"],
    ["machine.files", [{ content: "hunter2" }]],
    ["cluster.inlineManifests", [{ contents: "hunter2" }]],
    ["cluster.extraManifestHeaders.Authorization", "Bearer hunter2"],
    ["KubeExternalManifestConfig", { headers: { "X-Access": "hunter2" } }],
    ["KubeInlineManifestConfig.manifest", "{kind: Secret, stringData: {a: hunter2}}"],
    ["ExtensionServiceConfig", { environment: ["A=hunter2"] }],
    ["RegistryAuthConfig.password", 271828],
    ["WireguardConfig", { peers: [{ presharedKey: "hunter2" }] }],
    ["machine.logging.destinations", [{ endpoint: "tcp://user:hunter2@example.org" }]],
    ["SideroLinkConfig.apiUrl", "https://example.org/?jointoken=hunter2"],
    ["machine.nodeLabels.a", "from-vault"],
  ])("to %s hides its secret on both sides", (path, value) => {
    expect(show(path, value, value)).not.toMatch(/hunter2|271828|from-vault/);
  });

  test("hides the value of an unknown setting that only the node has", () => {
    expect(show("FutureConfig", { note: "hunter2" }, undefined)).toContain("- note: (redacted)");
  });

  test("hides a document's name that is a secret, however common the word", () => {
    registerSecrets(["vault"]);
    const change = { path: ["RegistryTLSConfig", "ca"], name: "vault", before: 1, after: 2 };
    expect(showChanges([change])[0]?.path).toBe("RegistryTLSConfig/(redacted).ca");
  });

  test("hides the value that a secret replaces, even in a setting that is normally shown", () => {
    expect(show("machine.nodeLabels.a", "hunter2", "from-vault")).not.toContain("hunter2");
  });
});

test.each([
  ['"LOG" is wrong near "abc.def": fix it', '"LOG" is wrong near "(redacted)": fix it'],
  ["cannot parse second line", "cannot parse (redacted)"],
  ['bad value "a\\"b"', 'bad value "(redacted)"'],
  ["cannot unmarshal `abc.d...` into int", "cannot unmarshal (redacted) into int"],
  ["needs a reboot, diff:\n- by-hand", "needs a reboot, diff: (redacted)"],
])("only the secrets in an error are redacted: %j", (message, shown) => {
  const config = 'machine: { token: abc.def, files: [{ content: "first line\\nsecond line" }] }';
  registerSecrets(['a"b']);
  expect(hideQuotedValues(message, [config])).toBe(shown);
});
