/**
 * A stack from the machine configs of a running cluster:
 * 1. Read the configs  2. Take from them what the stack file has keys for  3. Write the rest as patches
 * 4. Render, and compare with what runs; where that differs, write the patches in another way
 */
import { inParallel } from "../../clients/process.ts";
import { plainSchematic } from "../../clients/talos.ts";
import { diffTrees } from "../diff.ts";
import { type Problem, UserError } from "../errors.ts";
import { contentsIn } from "../machine-config.ts";
import { basePatch, type Patch } from "../patches.ts";
import { renderConfigs } from "../render.ts";
import { type Cluster, type Node, officialFactory, parseCluster } from "../schema.ts";
import { installerImage, parseSchematic } from "../schematic.ts";
import { type Bundle, bundleValues } from "../secrets.ts";
import { bringsNetwork, bringsProxy } from "../talos-apps.ts";
import { minorOf, newestTalos } from "../versions.ts";
import { isMapping, valueAt } from "../yaml.ts";
import { type Documents, Layers } from "./layers.ts";
import { patchFiles } from "./patch-files.ts";
import { clusterNameIn, type FoundConfig, type ReadConfig, readConfigs } from "./read.ts";
import { hideSecrets } from "./secrets.ts";

export interface Imported {
  /** The keys of the stack file. */
  readonly stack: Record<string, unknown>;
  /** By their paths in the stack's folder. */
  readonly files: ReadonlyMap<string, string>;
  readonly bundle: Bundle;
  /** The secrets in patches, by the references that stand there. */
  readonly values: ReadonlyMap<string, string>;
  /** The places in which the rendered configs differ from those that run, by hostname. */
  readonly differences: ReadonlyMap<string, readonly string[]>;
  /** Talos brings what the project's Cilium would take the place of. */
  readonly hasOwnNetwork: boolean;
  readonly toDo: Problem[];
}

export interface Known {
  /** Addresses of nodes, by hostname. */
  readonly addresses?: ReadonlyMap<string, string>;
  /** Values that are secret wherever they stand. */
  readonly secrets?: readonly string[];
  /** Finds a schematic by its ID, and how that Image Factory is reached. */
  readonly findSchematic: (
    factory: string,
    id: string,
  ) => Promise<{ url: string; text: string } | undefined>;
}

export async function importStack(
  name: string,
  found: readonly FoundConfig[],
  known: Known,
): Promise<Imported> {
  const { nodes, bundle } = await readConfigs(found);
  const { schematics, ids, files, toDo, imageFactoryUrl } = await schematicsOf(name, nodes, known);
  const factory = imageFactoryUrl === officialFactory ? {} : { imageFactoryUrl };
  const declared = { ...stackOf(name, nodes, known, schematics), ...factory };
  const talosContract = await contractOf(declared, nodes);
  const stack = { ...declared, talosContract };
  const cluster = parseCluster(stack);

  const render = async (
    some: Cluster,
    layers: ReadonlyMap<string, readonly Patch[]> = new Map(),
  ) => {
    const patches = some.nodes.map((node): [string, Patch[]] => {
      const image = installerImage(some, { id: ids.get(node.hostname) ?? "" });
      const own = basePatch(some, node, image, {});
      const folders = [
        "global",
        node.role === "worker" ? "worker" : "controller",
        `nodes/${node.hostname}`,
      ];
      return [node.hostname, [own, ...folders.flatMap((folder) => layers.get(folder) ?? [])]];
    });
    return new Map(
      [...(await renderConfigs(some, new Map(patches)))].map(([hostname, text]) => [
        hostname,
        contentsIn(text),
      ]),
    );
  };
  const made = await render(cluster);
  const ofCluster = bundleValues(bundle).flatMap(([key, value]) =>
    /\.crt$|^cluster\.id$/.test(key) ? [] : [value],
  );
  const secrets = [...(known.secrets ?? []), ...ofCluster];
  const { wanted, values } = hideSecrets(name, withImagesOf(made, nodes), made, secrets);
  const [first] = cluster.nodes;
  const hasWorker = nodes.some(({ role }) => role === "worker");
  const bare =
    hasWorker || !first
      ? undefined
      : (await render({ ...cluster, nodes: [{ ...first, role: "worker" }] })).get(first.hostname);
  const layers = new Layers(
    nodes.map(({ hostname, role }) => ({
      hostname,
      role,
      wanted: documentsOf(wanted, hostname),
      made: documentsOf(made, hostname),
    })),
    bare,
  );

  let differences: ReadonlyMap<string, readonly string[]> = new Map();
  let patches = new Map<string, Patch[]>();
  // Each round writes what the last one did not reach in a stronger way.
  const rounds = 8;
  for (let round = 1; round <= rounds; round++) {
    patches = new Map(
      [...layers.documents()].map(([folder, documents]) => [folder, patchFiles(folder, documents)]),
    );
    try {
      differences = layers.differences(await render(cluster, patches));
    } catch (error) {
      if (!(error instanceof UserError) || round === rounds || !layers.writeWhole(error.message))
        throw error;
      continue;
    }
    if (differences.size === 0) break;
    layers.retry(differences);
  }
  const written = new Map([
    ...files,
    ...[...patches.values()].flat().map(({ file, text }) => [`patches/${file}`, text] as const),
  ]);
  return {
    stack,
    files: written,
    bundle,
    values,
    differences,
    hasOwnNetwork: nodes.some(
      ({ role, documents }) =>
        role === "controlplane" && (bringsNetwork(documents) || bringsProxy(documents)),
    ),
    toDo: [
      ...toDo,
      ...otherImages(made, nodes),
      ...otherVersions(stack, nodes),
      ...warnings(name, stack, written, secrets),
    ],
  };
}

/** Nodes whose configs name another installer than the stack. */
function otherImages(
  made: ReadonlyMap<string, Documents>,
  nodes: readonly ReadConfig[],
): Problem[] {
  const others = nodes.filter(
    (node) => installerOf(node) !== installerOf({ documents: documentsOf(made, node.hostname) }),
  );
  const repair =
    "the first pulumi up writes the stack's image here, which has no effect on a node that is installed";
  return others.length > 0
    ? [{ path: `the installer of ${others.map(({ hostname }) => hostname).join(", ")}`, repair }]
    : [];
}

/** Nodes whose Talos `pulumi up` would change. */
function otherVersions(
  { talosVersion: declared }: Pick<Cluster, "talosVersion">,
  nodes: readonly ReadConfig[],
): Problem[] {
  const others = nodes.filter(({ talosVersion }) => talosVersion && talosVersion !== declared);
  const repair = (runs: string | undefined) =>
    `runs Talos ${runs}, and a stack has one version: pulumi up installs ${declared}`;
  return others.map(({ hostname, talosVersion }) => ({
    path: hostname,
    repair: repair(talosVersion),
  }));
}

/** What to look at before git has it. */
function warnings(
  name: string,
  stack: object,
  files: ReadonlyMap<string, string>,
  secrets: readonly string[],
): Problem[] {
  const all = [
    [`Pulumi.${name}.yaml`, JSON.stringify(stack)],
    ...[...files].map(([path, text]) => [`stacks/${name}/${path}`, text]),
  ] as const;
  return all.flatMap(([path = "", text = ""]): Problem[] => {
    const inClear = secrets.some((secret) => secret.length > 3 && text.includes(secret));
    const pinned = /image: \S+\/(kubelet|kube-[a-z-]+):v/.exec(text)?.[1];
    return [
      ...(inClear
        ? [
            {
              path,
              repair: "has a value in clear that was encrypted. Look at it before you commit it",
            },
          ]
        : []),
      ...(pinned
        ? [
            {
              path,
              repair: `keeps ${pinned} at the version that runs. Remove that line before you upgrade Kubernetes`,
            },
          ]
        : []),
    ];
  });
}

const documentsOf = (configs: ReadonlyMap<string, Documents>, hostname: string) =>
  configs.get(hostname) ?? new Map<string, unknown>();

const installerOf = ({ documents }: Pick<ReadConfig, "documents">) =>
  String(
    valueAt(documents.get("UnattendedInstallConfig"), "installer", "image") ??
      valueAt(documents.get(""), "machine", "install", "image") ??
      "",
  );

/**
 * The configs with the installer's image that the stack names. It has no effect on a node that is installed, and often
 * names the Talos of the first day.
 */
function withImagesOf(
  made: ReadonlyMap<string, Documents>,
  nodes: readonly ReadConfig[],
): Map<string, Documents> {
  return new Map(
    nodes.map(({ hostname, documents }) => {
      const copy = structuredClone(documents) as Map<string, unknown>;
      const image = installerOf({ documents: documentsOf(made, hostname) });
      const places = [
        valueAt(copy.get("UnattendedInstallConfig"), "installer"),
        valueAt(copy.get(""), "machine", "install"),
      ];
      for (const place of places) if (isMapping(place) && place.image) place.image = image;
      return [hostname, copy];
    }),
  );
}

/** The keys of the stack file, but for the contract. */
function stackOf(
  name: string,
  nodes: readonly ReadConfig[],
  { addresses }: Known,
  schematics: ReadonlyMap<string, string>,
) {
  const first = nodes.find(({ role }) => role === "controlplane") as ReadConfig;
  const main = first.documents.get("");
  const cluster = first.documents.get("KubeClusterConfig");
  const kubelet =
    valueAt(first.documents.get("KubeletConfig"), "image") ??
    valueAt(main, "machine", "kubelet", "image");
  const endpoint = new URL(
    String(valueAt(cluster, "endpoint") ?? valueAt(main, "cluster", "controlPlane", "endpoint")),
  );
  const mayRunPods = cluster
    ? valueAt(
        first.documents.get("KubeNodeConfig"),
        "taints",
        "node-role.kubernetes.io/control-plane",
      ) === undefined
    : valueAt(main, "cluster", "allowSchedulingOnControlPlanes") === true;
  const homeless: string[] = [];
  const declared = nodes.map((node) => {
    const { hostname, role, arch, documents } = node;
    const address = addresses?.get(hostname) ?? node.address ?? staticAddress(documents);
    if (!address) homeless.push(hostname);
    return {
      ...{ hostname, role, address, installDisk: installDiskOf(documents) },
      ...(arch === "arm64" ? { arch } : {}),
      ...(schematics.get(hostname) === "schematic.yaml"
        ? {}
        : { schematic: `stacks/${name}/${schematics.get(hostname)}` }),
    };
  });
  if (homeless.length > 0) {
    const options = homeless.map((hostname) => `--address ${hostname}=<ip>`).join(" ");
    throw new UserError(
      `The machine configs of ${homeless.join(", ")} do not say which addresses these nodes have. Add ${options}`,
    );
  }
  const secure = nodes.filter((node) => installerOf(node).includes("-secureboot"));
  if (secure.length > 0 && secure.length < nodes.length)
    throw new UserError(
      `Only ${secure.map(({ hostname }) => hostname).join(", ")} have SecureBoot, and a stack has it for all nodes or none. Leave the others out.`,
    );
  return {
    clusterName: clusterNameIn(
      String(valueAt(cluster, "clusterName") ?? valueAt(main, "cluster", "clusterName") ?? name),
    ),
    endpoint: `https://${endpoint.hostname}:${endpoint.port || 443}`,
    talosVersion:
      first.talosVersion ??
      /:(v\d+\.\d+\.\d+[^@]*)/.exec(installerOf(first))?.[1] ??
      `${newestTalos}.0`,
    kubernetesVersion: /:(v[^@]+)/.exec(String(kubelet))?.[1] ?? "",
    nodes: declared,
    ...(mayRunPods || nodes.every(({ role }) => role === "controlplane")
      ? { allowSchedulingOnControlPlanes: mayRunPods }
      : {}),
    ...(secure.length > 0 ? { secureBoot: true } : {}),
    ...{
      secrets: `stacks/${name}/talsecret.yaml`,
      patches: `stacks/${name}/patches`,
      schematic: `stacks/${name}/schematic.yaml`,
    },
  };
}

/** The first address that a config gives its node. */
function staticAddress(documents: Documents): string | undefined {
  const interfaces = valueAt(documents.get(""), "machine", "network", "interfaces");
  const places = [...(Array.isArray(interfaces) ? interfaces : []), ...documents.values()];
  const addresses = places.flatMap((place) => valueAt(place, "addresses") ?? []);
  const written = addresses.map((one) =>
    String(valueAt(one, "address") ?? one).replace(/\/\d+$/, ""),
  );
  return written.find((address) => /^\d+(\.\d+){3}$/.test(address));
}

function installDiskOf(documents: Documents): unknown {
  const install = valueAt(documents.get(""), "machine", "install");
  const match = valueAt(
    documents.get("UnattendedInstallConfig"),
    "provisioning",
    "diskSelector",
    "match",
  );
  const device = /^disk\.dev_path == "(.*)"$|^"(.*)" in disk\.symlinks$/.exec(String(match));
  return (
    valueAt(install, "diskSelector") ??
    valueAt(install, "disk") ??
    device?.[1] ??
    device?.[2] ??
    match ??
    "/dev/sda"
  );
}

/** The version that the cluster was made with is the one that leaves the least to say. */
async function contractOf(
  declared: ReturnType<typeof stackOf>,
  nodes: readonly ReadConfig[],
): Promise<string> {
  const node = nodes.find(({ role }) => role === "controlplane") as ReadConfig;
  if (node.documents.has("KubeClusterConfig")) return newestTalos;
  const cluster = {
    ...declared,
    nodes: [{ ...declared.nodes[nodes.indexOf(node)], installDisk: "/dev/sda" }],
  } as unknown as Cluster;
  const contracts = Array.from(
    { length: Math.min(minorOf(declared.talosVersion), minorOf("v1.13")) - 999 },
    (_, minor) => `v1.${minor}`,
  );
  const tried = await inParallel(contracts.reverse(), 2, async (talosContract) => {
    const some = { ...cluster, talosContract };
    const patches = new Map([
      [node.hostname, [basePatch(some, some.nodes[0] as Node, installerOf(node), {})]],
    ]);
    const made = contentsIn((await renderConfigs(some, patches)).get(node.hostname) ?? "");
    const left = diffTrees(Object.fromEntries(made), Object.fromEntries(node.documents));
    return { talosContract, left: left.length };
  });
  return tried.reduce((best, one) => (one.left < best.left ? one : best)).talosContract;
}

/** The schematics of all nodes. The stack's is the one that most of them have. */
async function schematicsOf(name: string, nodes: readonly ReadConfig[], { findSchematic }: Known) {
  const idOf = (node: ReadConfig) =>
    node.schematic?.id || (/[0-9a-f]{64}/.exec(installerOf(node))?.[0] ?? plainSchematic);
  const alike = [...Map.groupBy(nodes, idOf)].sort(
    ([, one], [, other]) => other.length - one.length,
  );
  const files = new Map<string, string>();
  const schematics = new Map<string, string>();
  const [own] = nodes.flatMap(
    (node) => /^([^/]+)\/.*[0-9a-f]{64}/.exec(installerOf(node))?.[1] ?? [],
  );
  let imageFactoryUrl = own ? `https://${own}` : officialFactory;
  const toDo: Problem[] = nodes.flatMap((node) => {
    const image = installerOf(node);
    const platform = node.platform ?? /\/(\w+)-installer/.exec(image)?.[1] ?? "metal";
    const repair = `runs Talos for ${platform}. The next upgrade installs the one for metal, which takes no settings from ${platform}`;
    const isOther =
      image &&
      !/[0-9a-f]{64}|^ghcr\.io\/siderolabs\/installer:/.test(image) &&
      (node.schematic?.id ?? plainSchematic) === plainSchematic;
    const own = `was installed from ${image}. List in its schematic what that image has: phoebe installs from Image Factory`;
    return [
      ...(platform === "metal" ? [] : [{ path: node.hostname, repair }]),
      ...(isOther ? [{ path: node.hostname, repair: own }] : []),
    ];
  });
  for (const [index, [id, members]] of alike.entries()) {
    const path = index === 0 ? "schematic.yaml" : `schematics/${members[0]?.hostname}.yaml`;
    for (const { hostname } of members) schematics.set(hostname, path);
    const factory = /^[^/]+/.exec(installerOf(members[0] as ReadConfig))?.[0] ?? "";
    const known = members.find(({ schematic }) => schematic?.text)?.schematic?.text;
    // One of your own is asked in any case: how it is reached stands nowhere.
    const isKnown =
      id === plainSchematic || (known !== undefined && officialFactory.endsWith(`/${factory}`));
    const found = isKnown ? undefined : await findSchematic(factory, id);
    if (found) imageFactoryUrl = found.url;
    const text = id === plainSchematic ? "customization: {}\n" : (known ?? found?.text);
    if (text && parseSchematic(path, text).id === id) files.set(path, text);
    else
      toDo.push({
        path: `stacks/${name}/${path}`,
        repair: `is missing. Save https://${factory}/schematics/${id} there`,
      });
  }
  return {
    imageFactoryUrl,
    schematics,
    ids: new Map(nodes.map((node) => [node.hostname, idOf(node)])),
    files,
    toDo,
  };
}
