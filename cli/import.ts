/**
 * `phoebe import`: makes a stack from the machine configs of a running cluster. It changes nothing on the nodes.
 * 1. Read the configs, from nodes or files  2. Make a stack of them, and compare  3. Write it  4. Say what is left to do
 */
import { existsSync, globSync, readFileSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import type { Credentials } from "../clients/credentials.ts";
import { Kubernetes } from "../clients/kubernetes.ts";
import { inParallel, runProgram } from "../clients/process.ts";
import type { SystemState } from "../clients/talos.ts";
import { Talosctl } from "../clients/talosctl.ts";
import { kubernetesCredentials } from "../config/certificates.ts";
import { get } from "../config/charts.ts";
import { UserError } from "../config/errors.ts";
import { clusterNameIn, type FoundConfig } from "../config/import/read.ts";
import { type Imported, importStack } from "../config/import/stack.ts";
import { inspectTarget } from "../config/import/target.ts";
import { writeStack } from "../config/import/write.ts";
import { projectRoot as root } from "../config/paths.ts";
import { hostnamePattern, type Node } from "../config/schema.ts";
import { valuesFile } from "../config/secrets.ts";
import { isMapping, parseDocuments, parseYaml } from "../config/yaml.ts";

interface Options {
  stack?: string;
  talosconfig?: string;
  address?: Map<string, string>;
  encrypted?: string;
}

export async function importCluster(targets: string[], options: Options): Promise<number> {
  const paths = targets.map((target) => resolve(process.env.INIT_CWD ?? "", target));
  const areFiles = paths.some((path) => existsSync(path));
  const found = areFiles ? readFiles(paths) : await askNodes(targets, options.talosconfig);
  const name =
    options.stack ??
    clusterNameIn(/^ *clusterName: "?([^\s"]+)/m.exec(found[0]?.text ?? "")?.[1] ?? "");
  if (!hostnamePattern.test(name))
    throw new UserError("What is the stack to be called? Add --stack <name>");
  const secrets = options.encrypted
    ? await valuesIn(resolve(process.env.INIT_CWD ?? "", options.encrypted))
    : [];
  const imported = await importStack(name, found, {
    addresses: options.address,
    secrets,
    findSchematic,
  });
  const target = await inspectTarget(root, name, imported.bundle.cluster.id);
  const isNew = target !== "same-cluster";
  // Files do not say who has the network, and what is not declared is left alone.
  const release =
    isNew && !areFiles && !imported.hasOwnNetwork ? await findCilium(imported) : undefined;
  writeStack(root, name, imported, target, release);
  const unsure =
    "has the Talos version and the schematic of the installer that the files name, and arm64 nowhere. Correct them to what runs";
  if (areFiles) imported.toDo.push({ path: `Pulumi.${name}.yaml`, repair: unsure });
  report(name, imported, isNew, release);
  return imported.differences.size > 0 ? 2 : 0;
}

function readFiles(paths: readonly string[]): FoundConfig[] {
  const missing = paths.find((path) => !existsSync(path));
  if (missing) throw new UserError(`There is no ${missing}.`);
  const files = paths.flatMap((path) =>
    statSync(path).isDirectory() ? globSync(join(path, "*.{yaml,yml}")).sort() : [path],
  );
  const found = files
    .map((source) => ({ source, text: readFileSync(source, "utf8") }))
    .filter(({ text }) => /^ *machine:$/m.test(text));
  if (found.length === 0) throw new UserError(`No machine config is in ${paths.join(", ")}.`);
  return found;
}

/** Asks the nodes for their configs, and for what these do not say. */
async function askNodes(
  given: readonly string[],
  file = process.env.TALOSCONFIG ?? join(homedir(), ".talos/config"),
): Promise<FoundConfig[]> {
  const path = resolve(process.env.INIT_CWD ?? "", file);
  if (!existsSync(path))
    throw new UserError(
      `There is neither a file ${given[0]} nor a talosconfig ${path}. Add --talosconfig <file>`,
    );
  const { context = "", contexts = {} } = parseYaml(file, readFileSync(path, "utf8"), {
    secret: true,
  }) as {
    context?: string;
    contexts?: Record<string, Credentials>;
  };
  const { ca = "", crt = "", key = "" } = contexts[context] ?? {};
  const talos = new Talosctl({ ca, crt, key });
  const [first = ""] = given;
  const refused = (address: string) => (error: Error) => {
    if (!(error instanceof UserError)) throw error;
    const who = `${address} gives no machine config to the context ${context} in ${path}`;
    throw new UserError(
      `${who}: ${error.message}. Every node of the cluster has to be on, since its config is a part of the stack.`,
    );
  };
  const { active } = await talos.configs(first).catch(refused(first));
  const shared = sharedAddresses(active);
  const members = await talos.get<{ addresses?: string[] }>(first, "members");
  const others = members.flatMap(({ spec: { addresses = [] } }) => {
    const own = addresses.filter(
      (address) => /^\d+(\.\d+){3}$/.test(address) && !shared.includes(address),
    );
    return own.some((address) => given.includes(address)) ? [] : own.slice(0, 1);
  });
  const ask = async (address: string) => {
    const [systems, [hostname], [platform], printed, extensions] = await Promise.all([
      talos.systemStates([address]),
      talos.get<{ hostname: string }>(address, "hostname"),
      talos.get<{ platform?: string }>(address, "platformmetadata"),
      talos.call(address, ["version"]),
      talos.get<{ metadata: { name: string; extraInfo?: string } }>(address, "extensions"),
    ]);
    const { active, talosVersion: version, schematicId: schematic } = systems[0] as SystemState;
    const text = extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata
      .extraInfo;
    const arch: Node["arch"] = /OS\/Arch: +linux\/arm64/.test(printed.split(/^Server:$/m)[1] ?? "")
      ? "arm64"
      : "amd64";
    return {
      ...{
        source: address,
        address,
        text: active,
        hostname: hostname?.spec.hostname,
        arch,
        talosVersion: version,
      },
      platform: platform?.spec.platform,
      ...(schematic ? { schematic: { id: schematic, text } } : {}),
    };
  };
  const answers = await inParallel([...given, ...others], 4, (address) =>
    ask(address).catch(refused(address)),
  );
  // A node that was given by an address which it shares is in there by its own, too.
  const found = [...new Map(answers.map((one) => [one.hostname ?? one.address, one])).values()];
  // Whichever node was asked first, the stack file has them in the same order.
  return found.sort((a, b) =>
    String(a.hostname).localeCompare(String(b.hostname), "en", { numeric: true }),
  );
}

/** Addresses that move from one node to another. */
function sharedAddresses(config: string): (string | undefined)[] {
  return [...config.matchAll(/^(?: +vip:\n +ip|kind: Layer2VIPConfig\nname): (\S+)$/gm)].map(
    ([, address]) => address,
  );
}

async function findSchematic(
  factory: string,
  id: string,
): Promise<{ url: string; text: string } | undefined> {
  // Image names do not say whether one of your own speaks TLS.
  for (const url of [`https://${factory}`, `http://${factory}`]) {
    const answer = await get(`${url}/schematics/${id}`, {}, 10).catch(() => undefined);
    if (answer) return { url, text: await answer.text() };
  }
  return undefined;
}

async function valuesIn(file: string): Promise<string[]> {
  const leaves = (value: unknown): string[] =>
    isMapping(value) || Array.isArray(value)
      ? Object.values(value).flatMap(leaves)
      : value
        ? [String(value)]
        : [];
  return parseDocuments(file, await runProgram("sops", ["--decrypt", file]), {
    secret: true,
  }).flatMap(({ content }) => leaves(content));
}

/** The Helm release of Cilium, if there is one that Flux does not have. */
async function findCilium({ bundle, stack }: Imported): Promise<string | undefined> {
  const node = (stack.nodes as Node[]).find(({ role }) => role === "controlplane");
  const kubernetes = new Kubernetes(node?.address ?? "", await kubernetesCredentials(bundle));
  interface Metadata {
    namespace: string;
    labels: { name: string };
    managedFields?: { manager?: string }[];
  }
  const { items } = await kubernetes.get<{ items: { metadata: Metadata }[] }>(
    `/api/v1/secrets?labelSelector=${encodeURIComponent("owner=helm,status=deployed")}`,
  );
  const found = items.find(({ metadata }) => metadata.labels.name.includes("cilium"))?.metadata;
  const isFlux = found?.managedFields?.some(({ manager }) => manager === "helm-controller");
  return found && !isFlux ? `${found.namespace}/${found.labels.name}` : undefined;
}

function report(
  name: string,
  { stack, values, differences, toDo }: Imported,
  isNew: boolean,
  release: string | undefined,
): void {
  const folder = `stacks/${name}`;
  const apps = release
    ? `${folder}/apps: declares Cilium as the release ${release}, and leaves it as it runs`
    : "phoebe:apps: is empty. Who has the network, CoreDNS and all else in the cluster keeps them";
  console.log(`Pulumi.${name}.yaml and ${folder}/ are written.`);
  for (const { path, repair } of toDo) console.log(`  ${path}: ${repair}`);
  for (const reference of values.keys())
    console.log(
      `  ${reference}: a secret of a patch. Its value is in ${folder}/${valuesFile}, which only this computer has`,
    );
  if (isNew) console.log(`  ${apps}`);
  for (const [hostname, places] of differences)
    console.log(
      `  ${hostname}: differs in ${places.map((place) => place.trim().replaceAll("\n", ".")).join(", ")}`,
    );
  const count = (stack.nodes as Node[]).length;
  const places = new Set([...differences.values()].flat()).size;
  const meaning =
    places === 0 ? "pulumi up would change nothing on them" : "pulumi up would change these places";
  console.log(
    `\n${count} ${count === 1 ? "node" : "nodes"}, ${places} ${places === 1 ? "difference" : "differences"}: ${meaning}`,
  );
  console.log(`Next: phoebe validate --stack ${name}`);
}
