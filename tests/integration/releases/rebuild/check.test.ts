/** The rebuild check, with the real Helm. */
import { cpSync, renameSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { packStandIn } from "../../../../lab/chart-mirror.ts";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { readStack } from "../../../../lib/config/load.ts";
import { checkRebuild } from "../../../../lib/releases/rebuild/check.ts";
import { starterApps } from "../../../../lib/setup/project.ts";
import { sha256 } from "../../../../lib/util/strings.ts";
import { project } from "../../../support/project.ts";
import {
  type App,
  check,
  cniPlugin,
  crd,
  manifest,
  mirrored,
  object,
  packChart,
  projectWith,
  workload,
} from "../../../unit/releases/rebuild/fixtures.ts";

const network: App = { release: { cni: true }, templates: manifest(cniPlugin("mesh")) };
const fluxCrd = crd("kustomize.toolkit.fluxcd.io", "Kustomization");
const sync = (spec: object = {}) =>
  object("kustomize.toolkit.fluxcd.io/v1", "Kustomization", "root", spec);
const flux: App = { crds: manifest(fluxCrd), templates: manifest(sync()) };
const patch = (cluster: object) => ({ "patches/controller/a.yaml": manifest({ cluster }) });
const flannel = patch({ network: { cni: { name: "flannel" } }, proxy: { disabled: false } });
const inline = (contents: string) => patch({ inlineManifests: [{ name: "a", contents }] });
const containing = (...texts: string[]) => texts.map((text) => expect.stringContaining(text));

/** Checks a project whose packed charts are cached, and whose other charts are out of reach. */
function checkOffline(root: string) {
  const chartMirror = "http://127.0.0.1:1";
  const cache = join(root, ".charts", sha256(chartMirror).slice(0, 16));
  cpSync(join(root, "mirror"), cache, { recursive: true });
  return check(root, { chartMirror });
}

/** Returns the findings about one subject, for a stack that need not be complete otherwise. */
async function findingsAbout(subject: RegExp, ...args: Parameters<typeof projectWith>) {
  return (await check(projectWith(...args))).findings.filter((line) => subject.test(line));
}

test("a stack with a CNI, DNS and a controller that syncs passes without findings", async () => {
  expect(await check(projectWith({ network, flux }))).toMatchObject({
    verdict: "passes",
    findings: [],
  });
});

test("a release that cannot be evaluated fails the check, without its consequences", async () => {
  const moved = { "apps/kube-system/network/release.yaml": "helmRelease: moved.yaml\ncni: true" };
  expect(await check(projectWith({ flux }, moved))).toMatchObject({
    verdict: "fails",
    findings: containing("moved.yaml"),
  });
});

test("a machine config document of a newer Talos leaves the stack unchecked", async () => {
  const root = projectWith({ network, flux });
  const stack = await readStack(root, "Pulumi.home.yaml", mirrored);
  const invented = "---\napiVersion: v1alpha1\nkind: InventedConfig\nname: a\n";
  const configs = new Map([...stack.configs].map(([node, text]) => [node, text + invented]));
  expect(await checkRebuild(root, { ...stack, configs })).toMatchObject({
    verdict: "unchecked",
    findings: [{ severity: "unchecked", path: "InventedConfig" }],
  });
});

test("the CNI is judged by what its chart renders", async () => {
  const data = { ipam: "cluster-pool", "cluster-pool-ipv4-cidr": "10.0.0.0/8" };
  const config = { ...object("v1", "ConfigMap", "cilium-config"), data };
  const cilium = { ...network, templates: manifest(cniPlugin("cilium"), config) };
  expect(await check(projectWith({ cilium, flux }))).toMatchObject({
    verdict: "fails",
    findings: containing("[address-overlap]", "[duplicate-add-on]"),
  });
});

test("a digest that selects another version than its tag is named", async () => {
  const root = projectWith({ network, flux });
  packChart(root, "network", "0.9.0", network);
  renameSync(join(root, "mirror/network-0.9.0.tgz"), join(root, "mirror/network-1.0.0.tgz"));
  const stack = await readStack(root, "Pulumi.home.yaml", mirrored);
  const releases = stack.releases.map((each) => ({ ...each, manifestDigest: "sha256:1" }));
  expect((await checkRebuild(root, { ...stack, releases })).findings).toMatchObject([
    { check: "rebuild-chart", detail: expect.stringContaining("selects version 0.9.0") },
  ]);
});

test("the starter apps pass with the lab's charts, and lack only a repository", async () => {
  const root = project(Object.fromEntries(starterApps(".")));
  for (const release of readApps(root, "apps").releases) packStandIn(join(root, "mirror"), release);
  expect(await check(root)).toMatchObject({
    verdict: "passes",
    findings: containing("note GitOps: the controller has nothing to sync"),
  });
});

test.each([
  [{}, "install the CNI and your apps yourself"],
  [flannel, "install your apps yourself"],
])("a stack without apps gets one line", async (files, summary) => {
  expect(await check(projectWith({}, files), { apps: [] })).toEqual({
    verdict: "nodes-only",
    summary: expect.stringContaining(summary),
    findings: [],
  });
});

describe("the CNI", () => {
  const plugin = (name: string): App => ({ templates: manifest(cniPlugin(name)) });
  const hostPod = (kind: string) => manifest(workload(kind, "setup", { hostNetwork: true }));
  const inKubeSystem = (name: string) =>
    manifest({ ...cniPlugin(name), metadata: { name, namespace: "kube-system" } });
  const urls = ["https://git.example/network.yaml"];
  const doubt = "warning CNI: none is declared";

  test.each<[string, Record<string, App>, Record<string, string>, string[]]>([
    ["none is an error", { flux }, {}, ["[rebuild-cni] CNI: nothing installs one"]],
    [
      "an agent on the host's network is none",
      { a: { templates: hostPod("DaemonSet") } },
      {},
      ["[rebuild-cni] CNI"],
    ],
    ["a plugin that needs another is none", { a: plugin("multus") }, {}, ["[rebuild-cni] CNI"]],
    [
      "only its CRDs are none",
      { flux, a: { ...plugin("cilium"), release: { lifecycle: "crds" } } },
      {},
      ["[rebuild-cni] CNI"],
    ],
    ["Talos's Flannel is one", { flux }, flannel, []],
    [
      "Talos's custom CNI is one",
      { flux },
      patch({ network: { cni: { name: "custom", urls } } }),
      [],
    ],
    [
      "a custom CNI without URLs is none",
      { flux },
      patch({ network: { cni: { name: "custom" } } }),
      ["[rebuild-cni] CNI"],
    ],
    ["an inline manifest can be one", { flux }, inline(inKubeSystem("calico")), []],
    ["a manifest can be one", {}, { "apps/a/manifests/a.yaml": manifest(cniPlugin("antrea")) }, []],
    ["a declared operator is one", { a: { ...network, templates: hostPod("Deployment") } }, {}, []],
    [
      "a release may take over Talos's copy",
      { a: { ...network, ...plugin("cilium") } },
      inline(inKubeSystem("cilium")),
      [],
    ],
    [
      "one with an unknown name is recognized",
      { a: plugin("mesh") },
      {},
      ["warning apps/kube-system/a: seems to install the CNI. Set cni: true"],
    ],
    [
      "a declared one must render a plugin",
      { a: { ...network, templates: "" } },
      {},
      ["warning apps/kube-system/a: has cni: true, but"],
    ],
    ["a URL may have one", { flux }, patch({ extraManifests: urls }), [doubt]],
    ["a secret manifest may have one", { flux }, inline("op://vault/item/manifest"), [doubt]],
    ["an installer Job may create one", { flux }, inline(hostPod("Job")), [doubt]],
    ["an unavailable chart may have one", { a: {} }, {}, [doubt]],
    [
      "two releases are an error",
      { network, a: plugin("calico") },
      {},
      ["[rebuild-cni] CNI: apps/kube-system/network and apps/kube-system/a each"],
    ],
    [
      "Flannel and an undeclared release are an error",
      { a: plugin("cilium") },
      flannel,
      ["[rebuild-cni] CNI: the machine config's CNI and"],
    ],
    [
      "a second, unknown plugin is a warning",
      { network, a: plugin("shaper") },
      {},
      ["warning apps/kube-system/a: also installs a CNI plugin"],
    ],
  ])("%s", async (_, apps, files, expected) => {
    expect(await findingsAbout(/CNI/, apps, files)).toEqual(containing(...expected));
  });

  test("an inline manifest is also read from a document of Talos 1.14", async () => {
    const document = {
      apiVersion: "v1alpha1",
      kind: "KubeInlineManifestConfig",
      name: "a",
      manifest: inKubeSystem("calico"),
    };
    const root = projectWith({ flux }, { "patches/controller/a.yaml": manifest(document) });
    expect((await check(root)).findings).toEqual([]);
  });
});

describe("rendering", () => {
  const broken: App = { templates: '{{ required "set a domain" .Values.domain }}' };

  test("every chart that does not render is an error, with Helm's reason", async () => {
    expect(await check(projectWith({ network, flux, a: broken, b: broken }))).toMatchObject({
      verdict: "fails",
      findings: ["a", "b"].map((name) =>
        expect.stringMatching(
          `^\\[rebuild-chart] apps/kube-system/${name}: does not render.*set a domain$`,
        ),
      ),
    });
  });

  test("a chart sees its values, the declared Kubernetes, its kinds and earlier CRDs", async () => {
    const conditions = [
      'eq .Capabilities.KubeVersion.Version "v1.37.3"',
      '.Capabilities.APIVersions.Has "policy/v1/PodDisruptionBudget"',
      '.Capabilities.APIVersions.Has "kustomize.toolkit.fluxcd.io/v1"',
      ".Values.domain",
    ];
    const templates = conditions
      .map((each, index) => `{{ if not (${each}) }}{{ fail "${index}" }}{{ end }}`)
      .join("");
    const a = { templates, release: { after: ["kube-system/flux"] } };
    const root = projectWith(
      { network, flux, a },
      { "apps/kube-system/a/values.yaml": "domain: a" },
    );
    expect((await check(root)).findings).toEqual([]);
  });

  test("an unavailable chart makes the verdict unchecked, and so does a failure after it", async () => {
    expect(
      await checkOffline(projectWith({ network: { release: { cni: true } }, flux, a: broken })),
    ).toMatchObject({
      verdict: "unchecked",
      findings: containing(
        "unchecked apps/kube-system/network: ",
        "unchecked apps/kube-system/a: does not render",
      ),
    });
  });

  test.each([
    [{ version: "2.0.0" }, "has no a-2.0.0.tgz"],
    [{ digest: `sha256:${"0".repeat(64)}` }, "update the digest"],
  ])("a chart that does not match %j fails", async (release, reason) => {
    expect(
      await check(projectWith({ network, flux, a: { release, templates: "" } })),
    ).toMatchObject({ verdict: "fails", findings: containing(reason) });
  });

  test("an error outranks an unavailable chart", async () => {
    expect((await checkOffline(projectWith({ network, a: broken, b: {} }))).verdict).toBe("fails");
  });

  test("a release with a todo is an error, and others may still name it", async () => {
    const a = { release: { todo: "set its version", version: undefined } };
    const root = projectWith({
      network,
      a,
      flux: { ...flux, release: { after: ["kube-system/a"] } },
    });
    expect((await check(root)).findings).toEqual([
      expect.stringMatching(
        /^\[rebuild-chart] apps\/kube-system\/a\/release.yaml: .*: set its version$/,
      ),
    ]);
  });

  test("an override covers only what it names", async () => {
    const root = projectWith({ a: broken, b: broken }, flannel);
    const { findings } = await check(root, {
      allow: ["check/rebuild-cni", "check/rebuild-chart/kube-system/a"],
    });
    expect(findings.slice(0, 2)).toEqual(
      containing("[rebuild-chart] apps/kube-system/b", "warning apps/kube-system/a"),
    );
  });
});

describe("kinds", () => {
  const alarmCrd = manifest(crd("alarms.example", "Alarm"));
  const alarm = manifest(object("alarms.example/v1", "Alarm", "one"));
  const alarms = (release: object = {}): App => ({ release, templates: alarmCrd });
  const user = (release: object = {}): App => ({ release, templates: alarm });
  const missing = "nothing installs the CRD of Alarm (alarms.example/v1) before it is used.";

  test.each<[string, Record<string, App>, Record<string, string>, string[]]>([
    [
      "without a CRD name the remedy",
      { user: user() },
      {},
      [`${missing} Add the chart that has it with lifecycle: crds: `],
    ],
    [
      "may come from a CRD-only release",
      { user: user(), alarms: alarms({ lifecycle: "crds" }) },
      {},
      [],
    ],
    [
      "may come from an awaited release",
      {
        user: user({ after: ["kube-system/b"] }),
        b: { templates: "", release: { after: ["kube-system/alarms"] } },
        alarms: alarms(),
      },
      {},
      [],
    ],
    [
      "may not come from a parallel release",
      { user: user(), alarms: alarms() },
      {},
      ["Add kube-system/alarms to after"],
    ],
    ["may come from the chart's crds/", { user: { ...user(), crds: alarmCrd } }, {}, []],
    [
      "may not come from the chart's templates",
      { user: { templates: `${alarmCrd}---\n${alarm}` } },
      {},
      [missing],
    ],
    [
      "may not come from a version that is not served",
      { user: { ...user(), crds: alarmCrd.replace("served: true", "served: false") } },
      {},
      [missing],
    ],
    ["may come from Talos", { user: user() }, inline(alarmCrd), []],
    [
      "in manifests/ precede every release",
      { alarms: alarms() },
      { "apps/a/manifests/a.yaml": alarm },
      [`apps/a/manifests/a.yaml:1: ${missing} Move the object to the after/ folder`],
    ],
    [
      "in after/ may be created at run time",
      { a: { templates: "" } },
      { "apps/kube-system/a/after/a.yaml": alarm },
      [],
    ],
    [
      "that Kubernetes removed are named",
      { a: { templates: manifest(object("policy/v1beta1", "PodSecurityPolicy", "a")) } },
      {},
      ["v1.37.3 does not serve PodSecurityPolicy"],
    ],
  ])("%s", async (_, apps, files, expected) => {
    expect(await findingsAbout(/CRD|serve /, apps, files)).toEqual(containing(...expected));
  });

  const hook = alarm.replace(
    "name: one",
    "name: one\n  annotations: { helm.sh/hook: post-install }",
  );

  test("are not needed for a chart's tests", async () => {
    const templates = hook.replace("post-install", "test");
    expect(await findingsAbout(/CRD/, { a: { templates } })).toEqual([]);
  });

  test.each([
    [{ skipCrds: true }, { ...user(), crds: alarmCrd }, [missing]],
    [{ skipHooks: true }, { templates: hook }, []],
  ])("follow a HelmRelease's option %j", async (options, a, expected) => {
    const root = projectWith({ network, flux, a });
    const stack = await readStack(root, "Pulumi.home.yaml", mirrored);
    const releases = stack.releases.map((each) =>
      each.name === "a" ? { ...each, options } : each,
    );
    const { findings } = await checkRebuild(root, { ...stack, releases });
    expect(findings.map(({ detail }) => detail)).toEqual(containing(...expected));
  });

  test.each([
    ["v1.36.3", ["does not serve ClusterTrustBundle"]],
    ["v1.37.3", []],
  ])("are those of the declared Kubernetes, %s", async (kubernetesVersion, expected) => {
    const a = { templates: manifest(object("certificates.k8s.io/v1", "ClusterTrustBundle", "a")) };
    const { findings } = await check(projectWith({ network, flux, a }), { kubernetesVersion });
    expect(findings).toEqual(containing(...expected));
  });

  const operator = (hostNetwork: boolean) =>
    inline(manifest(workload("Deployment", "operator", { hostNetwork })));
  test.each([
    ["[rebuild-kinds]", "nothing precedes it", alarm, {}],
    ["[rebuild-kinds]", "an earlier operator needs the CNI", alarm, operator(false)],
    ["warning", "an earlier operator runs without it", alarm, operator(true)],
    ["warning", "a URL may have the CRD", alarm, patch({ extraManifests: ["https://a.example"] })],
    ["warning", "only a hook needs it", hook, {}],
    ["[rebuild-kinds]", "not only a hook needs it", `${hook}---\n${alarm}`, {}],
  ])("that the CNI lacks get a %s if %s", async (severity, _, templates, files) => {
    const apps = { network: { ...network, templates }, alarms: alarms() };
    expect(await findingsAbout(/CRD/, apps, files)).toEqual(
      containing(`${severity} apps/kube-system/network: nothing installs the CRD of Alarm`),
    );
  });
});

test.each([
  ["an error in the CNI", { cni: true }, false, ["[rebuild-capabilities]"]],
  ["a warning in another release", {}, false, ["warning"]],
  ["ignored in a privileged container", { cni: true }, true, []],
])("SYS_MODULE is %s", async (_, release, privileged, expected) => {
  const securityContext = { privileged, capabilities: { add: ["NET_ADMIN", "SYS_MODULE"] } };
  const agent = workload("DaemonSet", "agent", { initContainers: [{ securityContext }] });
  const apps = { a: { release, templates: manifest(agent) } };
  expect(await findingsAbout(/SYS_MODULE/, apps)).toEqual(containing(...expected));
});

describe("Secrets", () => {
  const env = (secretKeyRef: object) =>
    workload("Deployment", "app", { containers: [{ env: [{ valueFrom: { secretKeyRef } }] }] });
  const user = env({ name: "key" });
  const job = {
    ...workload("Job", "setup"),
    metadata: { name: "setup", annotations: { "helm.sh/hook": "pre-install" } },
  };
  const instance = (spec: object) =>
    object("fluxcd.controlplane.io/v1", "FluxInstance", "flux", spec);

  test.each<[string, object[], number]>([
    ["a variable needs one", [user], 1],
    [
      "a volume needs one",
      [workload("Deployment", "app", { volumes: [{ secret: { secretName: "key" } }] })],
      1,
    ],
    ["decryption needs one", [sync({ decryption: { secretRef: { name: "key" } } })], 1],
    [
      "substitution needs one",
      [sync({ postBuild: { substituteFrom: [{ kind: "Secret", name: "key" }] } })],
      1,
    ],
    ["a FluxInstance needs one", [instance({ sync: { pullSecret: "key" } })], 1],
    [
      "a controller's flag needs one",
      [instance({ kustomize: { patches: [{ patch: "value: --sops-age-secret=key" }] } })],
      1,
    ],
    ["an optional one is not needed", [env({ name: "key", optional: true })], 0],
    ["the chart may create it", [user, object("v1", "Secret", "key")], 0],
    [
      "a Certificate may create it",
      [user, object("cert-manager.io/v1", "Certificate", "a", { secretName: "key" })],
      0,
    ],
    ["a hook may create it", [user, job], 0],
  ])("%s", async (_, objects, count) => {
    const findings = await findingsAbout(/^warning.*needs the Secret kube-system\/key,/, {
      a: { templates: manifest(...objects) },
    });
    expect(findings).toHaveLength(count);
  });

  test.each([
    ["kube-system", 0],
    ["other", 1],
  ])("a manifest in %s leaves %i warnings", async (namespace, count) => {
    const files = {
      [`apps/${namespace}/manifests/a.yaml`]: manifest(object("v1", "Secret", "key")),
    };
    expect(await findingsAbout(/Secret/, { a: { templates: manifest(user) } }, files)).toHaveLength(
      count,
    );
  });
});

describe("the handover", () => {
  const operator: App = { templates: manifest(crd("fluxcd.controlplane.io", "FluxInstance")) };
  const instance = (spec: object) => ({
    "apps/kube-system/operator/after/a.yaml": manifest(
      object("fluxcd.controlplane.io/v1", "FluxInstance", "flux", spec),
    ),
  });

  test.each<[string, Record<string, App>, Record<string, string>, string[]]>([
    ["needs a controller", { network }, {}, ["warning GitOps: nothing installs Flux or Argo CD."]],
    [
      "needs more than its CRDs",
      { flux: { ...flux, release: { lifecycle: "crds" } } },
      {},
      ["nothing installs Flux"],
    ],
    ["needs something to sync", { operator }, instance({}), ["nothing to sync"]],
    [
      "works with a FluxInstance",
      { operator },
      instance({ sync: { url: "https://git.example/a" } }),
      [],
    ],
    [
      "is doubted although a chart is unavailable",
      { a: {} },
      {},
      ["Argo CD, unless it is in apps/kube-system/a."],
    ],
    [
      "needs DNS",
      {
        flux,
        web: { templates: manifest(object("v1", "Service", "web", { ports: [{ port: 80 }] })) },
      },
      { "patches/controller/dns.yaml": "" },
      ["warning DNS: nothing installs"],
    ],
  ])("%s", async (_, apps, files, expected) => {
    expect(await findingsAbout(/^(warning|note) (GitOps|DNS)/, apps, files)).toEqual(
      containing(...expected),
    );
  });
});

test("a namespace that nothing creates is a warning", async () => {
  const stray = { ...object("v1", "ConfigMap", "a"), metadata: { name: "a", namespace: "tools" } };
  expect(await findingsAbout(/namespace/, { a: { templates: manifest(stray) } })).toEqual(
    containing("nothing creates the namespace tools"),
  );
});

test("a CNI's Gateway API needs its CRDs first", async () => {
  const values = { "apps/kube-system/network/values.yaml": "gatewayAPI: { enabled: true }" };
  expect(await findingsAbout(/gatewayAPI/, { network }, values)).toEqual(
    containing("warning apps/kube-system/network: enables gatewayAPI"),
  );
  const crds = manifest(crd("gateway.networking.k8s.io", "Gateway"));
  const files = { ...values, "apps/kube-system/manifests/crds.yaml": crds };
  expect(await findingsAbout(/gatewayAPI/, { network }, files)).toEqual([]);
});
