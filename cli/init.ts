/**
 * `phoebe init`: looks at new machines, and writes a stack for them. It changes nothing on them.
 * 1. Find machines in maintenance mode  2. Look at their hardware  3. Propose, and ask  4. Write the stack
 */
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { BlockList, isIPv4 } from "node:net";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline/promises";
import { parse, stringify } from "yaml";
import { canConnect } from "../clients/network.ts";
import { ProgramError } from "../clients/process.ts";
import { Talosctl } from "../clients/talosctl.ts";
import { copiesOfApps } from "../config/apps.ts";
import { writeWhole } from "../config/charts.ts";
import { Errors, UserError } from "../config/errors.ts";
import { extensionsFor } from "../config/extensions.ts";
import { readStack, readStackFile, stackFiles } from "../config/load.ts";
import {
  controlPlaneOf,
  type Disk,
  dataOn,
  describeDisk,
  filesOf,
  hasTalos,
  installDisks,
  type Machine,
  type NewStack,
  type Volume,
} from "../config/new-stack.ts";
import { generateSecrets } from "../config/render.ts";
import { hostnamePattern } from "../config/schema.ts";
import { readSecretsFile } from "../config/secrets.ts";
import { isOlder, minorOf } from "../config/versions.ts";
import { root } from "./stack.ts";

interface Options {
  stack?: string;
  controlPlane?: string;
  hostnames?: string;
  disk?: Map<string, string>;
  vip?: string;
  secrets?: string;
}

const talos = new Talosctl({ ca: "", crt: "", key: "" }); // a machine in maintenance mode asks for none

export async function init(targets: string[], options: Options): Promise<number> {
  if (options.stack) assertFree(options.stack);
  if (options.secrets) readSecretsFile(root, options.secrets);
  const versions = newestVersions();
  const machines: Machine[] = [];
  for (const address of await find(targets))
    machines.push(await look(address, versions.talosContract));
  for (const [index, machine] of machines.entries()) show(index + 1, machine);
  await write({ ...(await decide(machines, options)), versions, secrets: options.secrets });
  return 0;
}

/** Nothing that exists is overwritten. */
function assertFree(name: string): string {
  if (!hostnamePattern.test(name))
    throw new UserError(`${name}: expected lower-case letters, digits and dashes.`);
  const taken = [`Pulumi.${name}.yaml`, `stacks/${name}`].find((path) =>
    existsSync(join(root, path)),
  );
  if (taken)
    throw new UserError(`${taken} is there already, and is not overwritten: choose another name.`);
  return name;
}

/** New clusters are made with the newest versions that the project's stacks run. */
function newestVersions(): NewStack["versions"] {
  const stacks = [...stackFiles(root).values()].map(
    (file) => readStackFile(root, file) as Omit<NewStack["versions"], "talosContract">,
  );
  if (stacks.length === 0)
    throw new UserError(
      "Versions are taken from the project's stack files, and there is none: bring Pulumi.lab.yaml back.",
    );
  const newest = (versions: string[]) => versions.reduce((a, b) => (isOlder(a, b) ? b : a));
  const talosVersion = newest(stacks.map((stack) => stack.talosVersion));
  const kubernetesVersion = newest(
    stacks
      .filter((stack) => stack.talosVersion === talosVersion)
      .map((stack) => stack.kubernetesVersion),
  );
  return { talosVersion, talosContract: talosVersion.split(".", 2).join("."), kubernetesVersion };
}

/** Addresses of machines in maintenance mode. */
async function find(targets: readonly string[]): Promise<string[]> {
  const addresses = [...new Set(targets.flatMap(addressesIn))];
  const queue = addresses.values();
  const found = new Set<string>();
  const lane = async () => {
    for (const address of queue)
      if ((await canConnect(`https://${address}:50000`, 1000)) && (await isWaiting(address)))
        found.add(address);
  };
  await Promise.all(Array.from({ length: 128 }, lane));
  const missing =
    found.size === 0 ? targets : targets.filter((target) => isIPv4(target) && !found.has(target));
  if (missing.length === 0) return addresses.filter((address) => found.has(address));
  throw new UserError(
    `No machine in maintenance mode answers at ${missing.join(", ")}. Boot it from Talos's ISO image; its screen shows its address. ` +
      "Port 50000 has to be reachable from here.",
  );
}

function addressesIn(target: string): string[] {
  const [address = "", length = "32"] = target.split(/\/(.*)/s);
  const count = 2 ** (32 - Number(length));
  if (!isIPv4(address) || !/^\d+$/.test(length) || count < 1)
    throw new UserError(
      `${target} is neither an IPv4 address nor a network such as 192.168.1.0/24.`,
    );
  if (count > 4096)
    throw new UserError(
      `${target} has ${count} addresses, too many to try. Name the machines, or a network of /20 at most.`,
    );
  const number = address.split(".").reduce((sum, octet) => sum * 256 + Number(octet), 0);
  const first = number - (number % count);
  return Array.from({ length: count }, (_, i) =>
    [24, 16, 8, 0].map((shift) => Math.floor((first + i) / 2 ** shift) % 256).join("."),
  );
}

/** Whether a machine waits for its first configuration. */
async function isWaiting(address: string): Promise<boolean> {
  try {
    const [status] = await talos.getInMaintenance<{ stage?: string }>(address, "machinestatus");
    return status?.spec.stage === "maintenance";
  } catch (error) {
    if (!(error instanceof ProgramError)) throw error;
    console.log(
      `${address} is left alone: ${/certificate|tls:/i.test(error.message) ? "it is a node of a cluster" : error.message}`,
    );
    return false;
  }
}

/** Asks a machine what it is made of. A board without SMBIOS does not know its processor and memory. */
async function look(address: string, talosContract: string): Promise<Machine> {
  const get = async <T>(type: string) =>
    (await talos.getInMaintenance<T>(address, type)).map(({ metadata, spec }) => ({
      ...spec,
      id: metadata.id,
    }));
  type Device = Record<"class_id" | "subclass_id" | "vendor_id" | "product_id", string> & {
    product?: string;
    driver?: string;
  };
  const [
    [version],
    [system],
    processors,
    memory,
    disks,
    volumes,
    links,
    addresses,
    devices,
    layers,
    server,
  ] = await Promise.all([
    get<{ version: string }>("version"),
    get<{ manufacturer?: string; productName?: string }>("systeminformation"),
    get<{ manufacturer?: string; productName?: string; coreCount?: number }>("processors"),
    get<{ sizeMiB?: number }>("memorymodules"),
    get<Omit<Disk, "volumes">>("disks"),
    get<Volume>("discoveredvolumes"),
    get<{ permanentAddr?: string; hardwareAddr: string; driver?: string; product?: string }>(
      "links",
    ),
    get<{ address: string; linkName: string }>("addresses"),
    get<Device>("pcidevices"),
    get<{ metadata: { name: string; extraInfo?: string } }>("extensions"),
    talos.maintenance(address, ["version"]),
  ]);
  // One that was a node before boots the Talos on its disk, which pulumi up upgrades from 1.12 on.
  const isNode = volumes.some(({ partition_label: label }) => label === "META");
  if (!version || minorOf(version.version) < minorOf(isNode ? "v1.12" : talosContract))
    throw new UserError(
      `${address} booted Talos ${version?.version}, and a new cluster begins with ${talosContract}: boot it from that image.`,
    );
  const own = addresses.find((one) => one.address.startsWith(`${address}/`));
  const card = links.find(({ id }) => id === own?.linkName);
  if (!own || !card)
    throw new UserError(
      `${address} is not the machine's own address. Name the one that its screen shows.`,
    );
  const gigabytes = Math.round(memory.reduce((sum, { sizeMiB = 0 }) => sum + sizeMiB, 0) / 1024);
  const cores = processors.reduce((sum, { coreCount = 0 }) => sum + coreCount, 0);
  const arch = /OS\/Arch: +linux\/arm64/.test(server.split(/^Server:$/m)[1] ?? "")
    ? "arm64"
    : "amd64";
  const title = [
    system?.manufacturer,
    system?.productName,
    processors[0]?.productName,
    cores && `${cores} cores`,
    gigabytes && `${gigabytes} GB`,
  ];
  const hex = (...numbers: string[]) => numbers.map((number) => number.replace("0x", "")).join("");
  const image = layers.find(({ metadata }) => metadata.name === "schematic")?.metadata.extraInfo;
  return {
    address,
    talosVersion: version.version,
    arch,
    title: title.filter(Boolean).join(", ") || arch,
    disks: disks
      .filter(({ transport }) => transport) // others are made of these, or of memory
      .map((disk) => ({
        ...disk,
        volumes: volumes.filter(({ id, parent }) => id === disk.id || parent === disk.id),
      })),
    mac: card.permanentAddr || card.hardwareAddr,
    network: own.address,
    image: (parse(image ?? "") ?? {}) as Machine["image"],
    extensions: extensionsFor([
      ...processors.map(({ manufacturer, productName = "" }) => ({
        id: `cpu ${manufacturer}`,
        name: productName,
      })),
      ...devices.map(
        ({ class_id, subclass_id, vendor_id, product_id, driver = "", product = "" }) => ({
          id: `pci ${hex(class_id, subclass_id)} ${hex(vendor_id)}:${hex(product_id)} ${driver}`,
          name: product || `${hex(vendor_id)}:${hex(product_id)}`,
        }),
      ),
      ...links.map(({ id, driver, product = id }) => ({ id: `link ${driver}`, name: product })),
    ]),
  };
}

function show(
  number: number,
  { address, talosVersion, title, disks, mac, extensions }: Machine,
): void {
  console.log(`\n${number}. ${address}  ${title}`);
  const [best] = installDisks(disks);
  for (const disk of disks) {
    const data = dataOn(disk).join(", ");
    const notes = [
      hasTalos(disk) ? `has Talos ${talosVersion}` : disk === best && "for Talos",
      data && `has data: ${data}`,
    ]
      .filter(Boolean)
      .join("; ");
    console.log(
      `   ${disk.dev_path}  ${describeDisk(disk)}, ${disk.serial ?? disk.wwid ?? "no serial number"}${notes && `  (${notes})`}`,
    );
  }
  const kept = disks
    .flatMap(({ volumes }) => volumes)
    .find(({ partition_label: label }) => label === "EPHEMERAL");
  if (kept)
    console.log(
      `   It still has the data of a cluster. If nobody needs it:\n   talosctl -n ${address} wipe disk ${kept.id} --insecure --drop-partition`,
    );
  console.log(`   network card ${mac}`);
  for (const { name, why } of extensions) console.log(`   ${name}  (${why})`);
}

/** Asks for what no option says. Without a terminal proposals count, and what has none needs an option. */
async function decide(
  machines: readonly Machine[],
  options: Options,
): Promise<Pick<NewStack, "name" | "nodes" | "vip">> {
  const errors = new Errors();
  const terminal = process.stdin.isTTY
    ? createInterface({ input: process.stdin, output: process.stdout })
    : undefined;
  const leave = () => process.exit(130); // by Ctrl-C or Ctrl-D
  terminal?.once("close", leave);
  /** `read` throws a UserError for what is no answer. */
  const ask = async <T>(
    option: string,
    said: string | undefined,
    question: string,
    proposed: string | undefined,
    read: (answer: string) => T,
  ) => {
    while (terminal && said === undefined) {
      errors.throwIfAny();
      const answer =
        (await terminal.question(`\n${question}${proposed ? ` [${proposed}]` : ""} `)).trim() ||
        proposed;
      try {
        if (answer) return read(answer);
      } catch (error) {
        if (!(error instanceof UserError)) throw error;
        console.log(error.message);
      }
    }
    return errors.read(() => {
      const answer = said ?? proposed;
      if (answer === undefined) throw new UserError(`${question} Say it by ${option}.`);
      return read(answer);
    });
  };
  const words = (answer: string) => answer.split(/[\s,]+/);

  try {
    const name = await ask(
      "--stack",
      options.stack,
      "What is the cluster's name?",
      "home",
      assertFree,
    );

    const which = "Which machines run the control plane? With three, it survives the loss of one.";
    const numbers = controlPlaneOf(machines).map((machine) => machines.indexOf(machine) + 1);
    const controlPlane = await ask(
      "--control-plane",
      options.controlPlane,
      which,
      numbers.join(" "),
      (answer) => {
        const chosen = machines.filter(({ address }, index) =>
          words(answer).some((word) => word === address || word === String(index + 1)),
        );
        if (chosen.length !== words(answer).length)
          throw new UserError(`${answer}: expected numbers or addresses of the machines.`);
        return chosen;
      },
    );

    const proposed = machines.map((_, index) => `${name}-${index + 1}`).join(" ");
    const hostnames = await ask(
      "--hostnames",
      options.hostnames,
      "What are the hostnames? They cannot be changed later.",
      proposed,
      (answer) => {
        if (
          new Set(words(answer)).size !== machines.length ||
          !words(answer).every((word) => hostnamePattern.test(word))
        )
          throw new UserError(
            `${answer}: expected ${machines.length} different names of lower-case letters, digits and dashes.`,
          );
        return words(answer);
      },
    );

    const saidDisks = new Map(options.disk);
    for (const address of saidDisks.keys())
      if (!machines.some((machine) => machine.address === address))
        throw new UserError(`--disk ${address}: no such machine was found.`);
    const chosen = new Map<Machine, Disk | undefined>();
    for (const machine of machines) {
      const { address, disks } = machine;
      const [best, ...others] = installDisks(disks);
      const data = best ? dataOn(best).join(", ") : "";
      const isClear = best && others.length === 0 && !data;
      const question = `${data && `${best?.dev_path} of ${address} has data, which Talos erases: ${data}. `}On which disk of ${address} is Talos installed?`;
      const said = saidDisks.get(address) ?? (isClear ? best.id : undefined);
      const disk = await ask(
        `--disk ${address}=<serial number>`,
        said,
        question,
        data ? undefined : best?.id,
        (answer) => {
          const found = disks.find(({ id, dev_path, serial, wwid }) =>
            [id, dev_path, serial, wwid].includes(answer),
          );
          if (!found)
            throw new UserError(
              `${address} has no disk ${answer}, but ${disks.map(({ id }) => id).join(", ")}.`,
            );
          return found;
        },
      );
      chosen.set(machine, disk);
    }

    const address =
      "Which free address do the control plane nodes share, as the cluster's endpoint? DHCP must not give it to others.";
    const readVip = (answer: string) => {
      const [network = "0.0.0.0", length = "0"] = controlPlane?.[0]?.network.split("/") ?? [];
      const local = new BlockList();
      local.addSubnet(network, Number(length));
      if (!isIPv4(answer) || !local.check(answer))
        throw new UserError(`${answer} is no address in the network of ${network}/${length}.`);
      if (machines.some((machine) => machine.address === answer))
        throw new UserError(`${answer} is the address of a machine.`);
      return answer;
    };
    const isShared = options.vip !== undefined || (controlPlane?.length ?? 0) > 1;
    const vip = isShared ? await ask("--vip", options.vip, address, undefined, readVip) : undefined;

    errors.throwIfAny();
    const nodes = machines.map((machine, index) => ({
      hostname: hostnames?.[index] as string,
      role: controlPlane?.includes(machine) ? ("controlplane" as const) : ("worker" as const),
      machine,
      disk: chosen.get(machine) as Disk,
    }));
    return { name: name as string, nodes, vip };
  } finally {
    terminal?.off("close", leave).close();
  }
}

/** Makes the whole folder beside its place, moves it there, and writes the stack file last. */
async function write(stack: NewStack): Promise<void> {
  const { name, versions, secrets } = stack;
  const { stackFile, files } = filesOf(stack);
  const plainSecrets = secrets
    ? []
    : [["talsecret.yaml", stringify(await generateSecrets(versions.talosContract))] as const];
  const unfinished = join(root, `stacks/.${name}`);
  rmSync(unfinished, { recursive: true, force: true }); // of a run that was killed
  for (const [path, text] of [
    [".gitignore", "/talsecret.yaml\n"] as const,
    ...files,
    ...copiesOfApps(root),
    ...plainSecrets,
  ]) {
    mkdirSync(dirname(join(unfinished, path)), { recursive: true });
    writeFileSync(join(unfinished, path), text, {
      mode: path === "talsecret.yaml" ? 0o600 : 0o666,
    });
  }
  renameSync(unfinished, join(root, `stacks/${name}`));
  writeWhole(join(root, `Pulumi.${name}.yaml`), stackFile);

  const { warnings } = await readStack(
    root,
    `Pulumi.${name}.yaml`,
    readStackFile(root, `Pulumi.${name}.yaml`),
  );
  for (const warning of warnings) console.log(`Warning: ${warning}`);
  console.log(
    `\nPulumi.${name}.yaml is the stack file; what else belongs to it is in stacks/${name}/.`,
  );
  if (!secrets)
    console.log(`Keep a copy of stacks/${name}/talsecret.yaml in a safe place: git ignores it.`);
  // The lab says by this variable that it is one.
  console.log(
    `Next: ${process.env.PHOEBE_LAB ? `npm run lab -- --stack ${name}` : `pulumi stack init ${name} && pulumi up`}`,
  );
}
