/** A stack as the lab has it: what is declared stays, what has an address moves to this computer, and secrets are the lab's own. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join, relative } from "node:path";
import { parse, stringify } from "yaml";
import { readApps } from "../config/apps.ts";
import { archiveOf, writeWhole } from "../config/charts.ts";
import { ConfigError, type Problem } from "../config/errors.ts";
import { readStackFile } from "../config/load.ts";
import { packageRoot, projectRoot as root } from "../config/paths.ts";
import { type Cluster, parseCluster, secretsSourceOf } from "../config/schema.ts";
import {
  type Bundle,
  isReference,
  openSecrets,
  referencesIn,
  withoutSopsMetadata,
} from "../config/secrets.ts";
import { isMapping, replaceScalars } from "../config/yaml.ts";
import { programOf, talosctl } from "./tools.ts";

/** What a lab remembers between commands, in lab.json. lab/machines reads it, too. */
export interface Lab {
  /** The stack that runs, and what it has in the place of its file's settings, until the lab is stopped. */
  stack: string;
  set: Record<string, string>;
  /** Where Image Factory answers, host:port. It is in the names of images, so it stays. */
  readonly factory: string;
  readonly tools: string;
  /** The command that gets a version of Kubernetes. */
  readonly build: readonly string[];
  machines: Machine[];
}

/** A machine is bought for the first node that is declared at its address. */
export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly arch: string;
  readonly talos: string;
  readonly hardware?: string;
  disk?: Record<string, string>;
  /** The stack that declared it last: the machines of others are off. */
  stack: string;
  off: boolean;
}

/** The small charts of lab/charts, in the place of those that stacks declare. */
export const charts = ".lab/charts";

const loopback = (address: string) => address.replace(/^\d+(?=\.\d+\.\d+\.\d+$)/, "127");

/** Reads a stack file, and moves it into the lab in a folder. */
export function deriveStack(
  folder: string,
  { stack, set, factory }: Lab,
): { cluster: Cluster; text: string } {
  const file = `Pulumi.${stack}.yaml`;
  const declared = readStackFile(root, file);
  const own = {
    imageFactoryUrl: `http://${factory}`,
    chartMirror: charts,
    secrets: relative(root, join(folder, `talsecret.${stack}.yaml`)),
    backupDir: relative(root, join(folder, "backups")),
  };
  const given = Object.fromEntries(
    Object.entries(set).map(([key, value]) => [key, parse(value) ?? ""]),
  );
  const values: Record<string, unknown> = { ...declared, ...own, ...given };
  const problems: Problem[] = Object.entries(values)
    .filter(([, value]) => isMapping(value) && "secure" in value)
    .map(([key]) => ({
      path: key,
      repair: "is encrypted, and the lab cannot read it: give it another value by --set",
    }));
  const { hostname = "", port } = URL.parse(String(values.endpoint)) ?? {};
  if (hostname && loopback(hostname) === hostname && !hostname.startsWith("127.")) {
    const repair = `is a name, which the lab cannot move to this computer: --set endpoint=https://<address>:${port}`;
    problems.push({ path: "endpoint", value: values.endpoint, repair });
  }
  for (const key of ["imageFactoryUrl", "chartMirror"])
    if (/:\/\/(?!127\.)/.test(String(values[key])))
      problems.push({
        path: key,
        value: values[key],
        repair: "is not on this computer, and the lab reaches nothing else",
      });
  if (problems.length > 0) throw new ConfigError(file, problems);
  values.endpoint = String(values.endpoint).replace(hostname, loopback(hostname));
  if (Array.isArray(values.nodes)) {
    values.nodes = values.nodes.map((node) =>
      typeof node?.address === "string" ? { ...node, address: loopback(node.address) } : node,
    );
  }
  const cluster = parseCluster(values);
  // The salt stays, by which Pulumi reads its secrets again.
  const before = join(folder, file);
  const { encryptionsalt } = existsSync(before) ? parse(readFileSync(before, "utf8")) : {};
  const keys = Object.entries(values).map(([key, value]) => [`phoebe:${key}`, value]);
  return {
    cluster,
    text: stringify({
      ...(encryptionsalt ? { encryptionsalt } : {}),
      config: Object.fromEntries(keys),
    }),
  };
}

/** Has a machine for each declared node. As on hardware, one that is declared no longer runs on, and another hostname makes no other machine. */
export function buyMachines(
  lab: Lab,
  { nodes, talosVersion }: Cluster,
  hardware: Readonly<Record<string, string>>,
): void {
  for (const { hostname, address, arch, installDisk } of nodes) {
    // `phoebe init` names a disk by an expression, and older stacks by a mapping.
    const [, key = "", value = ""] =
      /^disk\.(serial|wwid|bus_path) == ["'](.*)["']$/.exec(String(installDisk)) ?? [];
    const disk =
      typeof installDisk === "object"
        ? (installDisk as Record<string, string>)
        : key
          ? { [key]: value }
          : undefined;
    const known =
      lab.machines.find((machine) => machine.address === address) ??
      lab.machines.find(({ name }) => name === hostname);
    if (known) Object.assign(known, { address, stack: lab.stack, disk });
    else
      lab.machines.push({
        ...{
          name: hostname,
          address,
          arch,
          talos: talosVersion,
          hardware: hardware[hostname],
          disk,
          stack: lab.stack,
          off: false,
        },
      });
  }
  for (const machine of lab.machines) machine.off = machine.stack !== lab.stack;
}

/** Packs the lab's small charts under the versions that a stack declares, and gets the others. */
export async function packCharts(stack: string, { apps, chartMirror }: Cluster): Promise<void> {
  if (chartMirror !== charts) return;
  const { chartMirror: own } = readStackFile(root, `Pulumi.${stack}.yaml`);
  for (const release of readApps(root, apps).releases) {
    const { chart, version } = release;
    const source = join(packageRoot, "lab/charts", chart);
    const archive = join(root, charts, `${chart}-${version}.tgz`);
    if (!existsSync(source)) {
      writeWhole(archive, await archiveOf(root, String(own ?? release.repository), release));
      continue;
    }
    const packedAt = existsSync(archive) ? statSync(archive).mtimeMs : 0;
    if (globSync(join(source, "**")).every((file) => statSync(file).mtimeMs < packedAt)) continue;
    const copy = `${archive}.${process.pid}`;
    cpSync(source, join(copy, chart), { recursive: true });
    const description = join(copy, chart, "Chart.yaml");
    const written = parse(readFileSync(description, "utf8")) as object;
    writeFileSync(description, stringify({ appVersion: version, ...written, version }));
    const packed = execFileSync("tar", ["-cz", "-C", copy, chart], { maxBuffer: 2 ** 24 });
    rmSync(copy, { recursive: true });
    writeWhole(archive, packed);
  }
}

/**
 * Makes the secrets of the stack's cluster, once, and a value for each reference in its files. A snapshot of the owner's cluster is read by the keys with
 * which that encrypts its Secrets.
 */
export async function makeSecrets(
  folder: string,
  stack: string,
  cluster: Cluster,
  hasSnapshot: boolean,
): Promise<void> {
  const { secrets, talosContract, patches, apps } = cluster;
  const file = join(folder, "values.json");
  const values: Record<string, string> = existsSync(file)
    ? JSON.parse(readFileSync(file, "utf8"))
    : {};
  const files = [patches ?? [], apps]
    .flat()
    .flatMap((place) => globSync(join(place, "**/*.{yaml,yml}"), { cwd: root }))
    .map((path) => ({ path, text: withoutSopsMetadata(readFileSync(join(root, path), "utf8")) }));
  const bundle = typeof secrets === "string" ? join(root, secrets) : undefined;
  if (bundle && !existsSync(bundle)) {
    const made = execFileSync(
      programOf(talosctl()),
      ["gen", "secrets", "--talos-version", talosContract, "--output-file", "-"],
      {
        encoding: "utf8",
      },
    );
    const own = parse(made) as Bundle;
    if (hasSnapshot) {
      const source = secretsSourceOf(readStackFile(root, `Pulumi.${stack}.yaml`));
      // A key that is being exchanged is in a patch.
      const keys = files.flatMap(({ path, text }) =>
        /^kind: KubeEtcdEncryptionConfig$/m.test(text) ? referencesIn(path, text) : [],
      );
      const opened = await openSecrets(root, source, keys);
      const { secretboxencryptionsecret, aescbcencryptionsecret } = opened.bundle.secrets;
      Object.assign(own.secrets, { secretboxencryptionsecret, aescbcencryptionsecret });
      for (const { reference } of keys) values[reference] = opened.values.get(reference) ?? "";
    }
    writeSecret(bundle, stringify(own));
  }
  for (const { text } of files) {
    replaceScalars(text, ({ value }) => {
      // 32 bytes in base64 serve as a password and as a WireGuard key.
      if (isReference(value)) values[value] ??= randomBytes(32).toString("base64");
      return undefined;
    });
  }
  writeSecret(file, JSON.stringify(values, undefined, 2));
}

/** Writes a file that its owner alone can read. */
export function writeSecret(path: string, text: string): void {
  mkdirSync(join(path, ".."), { recursive: true, mode: 0o700 });
  if (!existsSync(path)) writeFileSync(path, "", { mode: 0o600 });
  writeFileSync(path, text);
}
