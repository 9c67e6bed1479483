/** The order of a rollout, and what no deletion may touch, as the engine is told of them. */
import * as pulumi from "@pulumi/pulumi";
import type {
  RegisterResourceRequest,
  RegisterResourceResponse,
} from "@pulumi/pulumi/proto/resource_pb.js";
import * as settings from "@pulumi/pulumi/runtime/settings.js";
import { beforeAll, describe, expect, test } from "vitest";
import { TalosCluster } from "../../../components/talos-cluster.ts";
import type { OpenedStack } from "../../../config/load.ts";
import { fillConfig, generateSecrets, renderConfigs } from "../../../config/render.ts";
import { parseCluster } from "../../../config/schema.ts";
import { parseSchematic } from "../../../config/schematic.ts";
import { type Bundle, bundleValues } from "../../../config/secrets.ts";
import { values } from "../../project.ts";

interface Registration {
  readonly urn: string;
  readonly type: string;
  readonly parent: string;
  readonly custom: boolean;
  readonly dependencies: readonly string[];
  readonly protect: boolean;
  readonly retainOnDelete: boolean;
  /** Without what is marked as secret. */
  readonly inputs: string;
  readonly all: string;
}

/** A marked value is an object with this key. */
const signature = "4dabf18193072939515e22adb298388d";

const registrations = new Map<string, Registration>();
const nodes = ["c1", "c2", "c3", "w1", "w2", "w3"].map((hostname, index) => ({
  ...{
    hostname,
    role: hostname.startsWith("c") ? "controlplane" : "worker",
    address: `10.0.0.${index + 1}`,
    installDisk: "/dev/sda",
  },
}));
const planted = "a-secret-of-the-machine-config";
let bundle: Bundle;
let stack: OpenedStack;

beforeAll(async () => {
  const schematic = parseSchematic("s.yaml", "");
  const newResource = ({ inputs }: pulumi.runtime.MockResourceArgs) => ({
    id: schematic.id,
    state: { ...inputs, kubernetesClientConfiguration: {} },
  });
  await pulumi.runtime.setMocks(
    { newResource, call: ({ token }) => expect.unreachable(token) },
    "phoebe",
    "test",
    false,
  );
  listen();
  bundle = await generateSecrets("v1.6");
  const cluster = parseCluster({ ...values, nodes, workerLanes: 2 });
  const patch = { file: "env.yaml", text: `machine: { env: { PLANTED: ${planted} } }` };
  const rendered = await renderConfigs(
    cluster,
    new Map(nodes.map(({ hostname }) => [hostname, [patch]])),
  );
  const secretConfigs = new Map<string, string>();
  for (const node of cluster.nodes) {
    const config = await fillConfig(node, rendered.get(node.hostname) ?? "", bundle, new Map());
    secretConfigs.set(node.hostname, config);
  }
  const release = {
    folder: "apps",
    chart: "c",
    version: "1.0.0",
    repository: "https://helm.example",
    values: {},
    lifecycle: "managed",
    after: [] as string[],
  } as const;
  stack = {
    ...cluster,
    nodes: cluster.nodes.map((node) => ({ ...node, schematic, installerImage: "i", patches: [] })),
    namespaces: [{ name: "web", labels: {}, annotations: {} }],
    releases: [
      { ...release, namespace: "kube-system", name: "cilium", cni: true },
      { ...release, namespace: "web", name: "site", cni: false, after: ["kube-system/cilium"] },
    ],
    manifests: [
      {
        release: "web/site",
        objects: [
          { apiVersion: "v1", kind: "Secret", metadata: { name: "s" }, stringData: { a: planted } },
        ],
      },
    ],
    places: new Map(),
    references: [],
    configs: new Map(),
    secretConfigs,
    bundle,
    warnings: [],
  };
  await register();
});

/** Runs the program until the engine knows all resources. */
async function register(): Promise<void> {
  registrations.clear();
  const running = {
    apps: { releases: new Map(), warnings: [], refusals: [] },
    nodes: new Set<string>(),
    unfinished: new Map(),
    warnings: [],
  };
  new TalosCluster("home", stack, { address: "10.0.0.1", ...running });
  let seen = -1;
  while (seen !== registrations.size) {
    seen = registrations.size;
    await (settings as unknown as { waitForRPCs(): Promise<void> }).waitForRPCs();
  }
}

/** Listens between the program and Pulumi's mocks, which say nothing of dependencies. */
function listen(): void {
  type Callback = (error: unknown, response: RegisterResourceResponse) => void;
  const monitor = settings.getMonitor() as unknown as {
    registerResource(request: RegisterResourceRequest, callback: Callback): void;
  };
  // Pulumi's mocks do not support hooks.
  Object.assign(monitor, {
    registerResourceHook: (_: unknown, done: (error: null) => void) => done(null),
  });
  const register = monitor.registerResource.bind(monitor);
  monitor.registerResource = (request, callback) =>
    register(request, (error, response) => {
      const {
        type,
        name,
        parent,
        custom,
        provider,
        dependenciesList,
        protect = false,
        retainondelete = false,
      } = request.toObject();
      const urn = response.getUrn();
      // A resource waits for its provider as well, which is named with its ID.
      const dependencies = [...dependenciesList, provider.replace(/::[^:]*$/, "")];
      const object = request.getObject()?.toJavaScript() ?? {};
      const inputs = JSON.stringify(object, (_, value) => (value?.[signature] ? "secret" : value));
      const registration = {
        urn,
        type,
        parent,
        custom,
        dependencies,
        protect,
        retainOnDelete: retainondelete,
        inputs,
      };
      const kind = type.startsWith("pulumi:providers:")
        ? " (provider)"
        : custom
          ? ""
          : " (component)";
      registrations.set(name + kind, { ...registration, all: JSON.stringify(object) });
      callback(error, response);
    });
}

const get = (name: string) =>
  registrations.get(name) ??
  expect.unreachable(`${name} is not among ${[...registrations.keys()].join(", ")}`);

/** Whether one resource waits for another, directly or through others. */
function waitsFor(later: string, earlier: string): boolean {
  const byUrn = new Map([...registrations.values()].map((one) => [one.urn, one]));
  const seen = new Set<string>();
  const visit = (urn: string): boolean => {
    if (urn === get(earlier).urn) return true;
    if (seen.has(urn)) return false;
    seen.add(urn);
    return byUrn.get(urn)?.dependencies.some(visit) ?? false;
  };
  return visit(get(later).urn);
}

describe("the order", () => {
  const chain = [
    ...["talos-c1", "talos-c2", "talos-c3", "kubernetes", "configuration-c1"],
    ...["configuration-c2", "configuration-c3", "bootstrap"],
    ...["kubeconfig", "apps-kubernetes (provider)", "kube-system/cilium", "web/site", "Secret/s"],
  ];

  test("control plane nodes are changed strictly one after the other, and Kubernetes comes after them", () => {
    for (const [index, name] of chain.slice(1).entries())
      expect(waitsFor(name, chain[index] as string), `${name} after ${chain[index]}`).toBe(true);
  });

  test("workers come after the control plane, in as many chains as are declared", () => {
    expect(waitsFor("configuration-w1", "configuration-c3")).toBe(true);
    expect(waitsFor("configuration-w2", "configuration-c3")).toBe(true);
    expect(waitsFor("configuration-w2", "configuration-w1")).toBe(false);
    expect(waitsFor("configuration-w3", "configuration-w1")).toBe(true);
    for (const name of ["nodes-ready", "web/site"])
      expect(waitsFor(name, "configuration-w3"), name).toBe(true);
    expect(waitsFor("nodes-ready", "kube-system/cilium")).toBe(true);
  });
});

test("no deletion touches the cluster, and its bootstrap is protected", () => {
  for (const [name, { type, retainOnDelete, inputs }] of registrations) {
    if (type.startsWith("kubernetes:")) expect(retainOnDelete, name).toBe(true);
    if (type === "command:local:Command") expect(inputs, name).not.toMatch(/"(delete|triggers)":/);
    expect(inputs, name).not.toContain("onDestroy");
  }
  expect(get("bootstrap").protect).toBe(true);
});

test("secrets are marked wherever they go", () => {
  const holders = [...registrations]
    .filter(([, { all }]) => all.includes(planted))
    .map(([name]) => name);
  expect(holders).toEqual(expect.arrayContaining(["configuration-c1", "Secret/s"]));
  for (const [name, { inputs }] of registrations) expect(inputs, name).not.toContain(planted);
});

test("CA keys reach only the control plane's config steps, and are marked as secret", () => {
  const steps = [...registrations].filter(([, { type }]) => type === "command:local:Command");
  for (const [path, key] of bundleValues(bundle).filter(([path]) => path.endsWith(".key"))) {
    const holders = steps.filter(([, { all }]) => all.includes(key)).map(([name]) => name);
    expect(holders.sort(), path).toEqual(["c1", "c2", "c3"].map((name) => `configuration-${name}`));
    for (const [name, { inputs }] of registrations) expect(inputs.includes(key), name).toBe(false);
  }
});

test("a bootstrap release and its objects are steps, which a refresh cannot revert", async () => {
  const releases = stack.releases.map((each) => ({ ...each, lifecycle: "bootstrap" as const }));
  stack = { ...stack, releases };
  await register();
  const types = [...registrations.values()].map(({ type }) => type);
  expect(types.filter((type) => type.startsWith("kubernetes:"))).toEqual([
    "kubernetes:core/v1:Namespace",
  ]);
  expect(waitsFor("nodes-ready", "kube-system/cilium-install")).toBe(true);
  expect(waitsFor("web/site-install", "kube-system/cilium-install")).toBe(true);
  expect(waitsFor("web/site-after", "web/site-install")).toBe(true);
  expect(get("web/site-after").all).toContain(planted);
  expect(get("web/site-after").inputs).not.toContain(planted);
});

test("a stack without apps is done when its nodes are", async () => {
  stack = { ...stack, namespaces: [], releases: [], manifests: [] };
  await register();
  expect([...registrations.values()].filter(({ type }) => type.startsWith("kubernetes:"))).toEqual(
    [],
  );
  for (const name of ["bootstrap", "configuration-c3", "configuration-w3"])
    expect(waitsFor("nodes-ready", name), name).toBe(true);
});
