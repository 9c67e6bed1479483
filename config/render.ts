import { createHash } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { apiServerPort } from "../clients/credentials.ts";
import { inParallel, runProgram, talosctlReleases } from "../clients/process.ts";
import { writeWhole } from "./charts.ts";
import { parseWith, UserError } from "./errors.ts";
import { valueAt } from "./immutable.ts";
import { documentsIn } from "./machine-config.ts";
import type { Patch } from "./patches.ts";
import { projectRoot } from "./paths.ts";
import type { Cluster, Node } from "./schema.ts";
import { type Bundle, bundleSchema, bundleValues, isReference, type Values } from "./secrets.ts";
import { minorOf } from "./versions.ts";
import { parseYaml, replaceScalars } from "./yaml.ts";

/**
 * `talosctl gen config` renders with made-up secrets. The name of each secret's place, such as
 * <certs.os.key>, then replaces them for people, and the cluster's own secrets for nodes.
 */

/** Renders the machine configs of all nodes without any secret, by hostname. */
export async function renderConfigs(
  cluster: Cluster,
  patches: ReadonlyMap<string, readonly Patch[]>,
): Promise<Map<string, string>> {
  const errors: string[] = [];
  const configs = await inParallel(cluster.nodes, 4, async (node) => {
    try {
      const own = patches.get(node.hostname) ?? [];
      const { clusterName, endpoint, talosContract, kubernetesVersion } = cluster;
      const key = [
        clusterName,
        endpoint,
        talosContract,
        kubernetesVersion,
        node.role,
        ...own.map(({ text }) => text),
      ];
      const render = async () => renderConfig(cluster, node, own, await throwawaySecrets(cluster));
      return [node.hostname, await cached(key, render)] as const;
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      errors.push(error.message);
      return [node.hostname, ""] as const;
    }
  });
  if (errors.length > 0) throw new UserError([...new Set(errors)].join("\n"));
  return new Map(configs);
}

/** Previews are run many times a day, and most nodes are unchanged. What is kept holds no secret. */
async function cached(key: readonly string[], render: () => Promise<string>): Promise<string> {
  const talosctl = (process.env.PATH ?? "")
    .split(":")
    .map((folder) => join(folder, "talosctl"))
    .find(existsSync);
  const made = [
    talosctl && statSync(talosctl).mtimeMs,
    readFileSync(import.meta.filename, "utf8"),
    ...key,
  ];
  const file = join(
    projectRoot,
    "node_modules/.cache/configs",
    createHash("sha256").update(JSON.stringify(made)).digest("hex"),
  );
  if (!existsSync(file)) writeWhole(file, await render());
  return readFileSync(file, "utf8");
}

// An import renders dozens of times, and these two talosctl calls need not be repeated.
let clientVersion: Promise<string> | undefined;
let throwawayBundle: Promise<Bundle> | undefined;

async function throwawaySecrets({ talosContract, talosVersion }: Cluster): Promise<Bundle> {
  clientVersion ??= runProgram("talosctl", ["version", "--client"]);
  const [, client = talosVersion] = /^\s*Tag:\s+(\S+)/m.exec(await clientVersion) ?? [];
  // From 1.13 on talosctl leaves draining to others.
  const oldest = minorOf(talosVersion) < minorOf("v1.13") ? "v1.13.0" : talosVersion;
  if (minorOf(client) < minorOf(oldest)) {
    throw new UserError(
      `talosctl ${client} is too old for this cluster. Install ${oldest} or newer: ${talosctlReleases}`,
    );
  }
  // Under an older contract the keys are made in a moment.
  throwawayBundle ??= generateSecrets("v1.6");
  const bundle = { ...(await throwawayBundle) };
  if (minorOf(talosContract) < minorOf("v1.3")) {
    bundle.secrets = {
      bootstraptoken: bundle.secrets.bootstraptoken,
      aescbcencryptionsecret: standIn(bundle.cluster.secret),
    };
  }
  return bundle;
}

async function renderConfig(
  cluster: Cluster,
  node: Node,
  patches: readonly Patch[],
  throwaway: Bundle,
): Promise<string> {
  const references = new Map<string, string>();
  const withoutReferences = patches.map(({ file, text: written }) => ({
    file,
    text: replaceScalars(written, ({ value }) => {
      if (!isReference(value)) return undefined;
      references.set(standIn(value), value);
      return standIn(value);
    }),
  }));
  const made = await generateConfig(
    cluster,
    node,
    withoutReferences,
    throwaway,
    references.size === 0,
  );
  const names = placesBySecret(throwaway);
  const shown = replaceScalars(made, ({ value }) => names.get(value) ?? references.get(value));
  const left = bundleValues(throwaway).find(([, value]) => shown.includes(value));
  if (left)
    throw new UserError(
      `${node.hostname}: talosctl put ${left[0]} of the cluster's secrets into a longer text, where it cannot be kept secret`,
    );
  return shown;
}

/** What stands in for a reference while talosctl checks the config: it accepts base64 almost anywhere. */
const standIn = (reference: string) => createHash("sha256").update(reference).digest("base64");

/** The values of a bundle by the names of their places. Talos 1.14 writes some certificates as PEM. */
function placeholders(bundle: Bundle): Map<string, string> {
  return new Map(
    bundleValues(bundle).flatMap(([key, value]) => [
      [`<${key}>`, value],
      ...(key.startsWith("certs.")
        ? ([[`<${key}, PEM>`, Buffer.from(value, "base64").toString("utf8")]] as const)
        : []),
    ]),
  );
}

/** The names of a bundle's places by what stands there. */
export const placesBySecret = (bundle: Bundle) =>
  new Map([...placeholders(bundle)].map(([name, value]) => [value.trim(), name]));

/** Puts the cluster's secrets into a rendered machine config. Each has to find its place. */
export async function fillConfig(
  node: Pick<Node, "hostname" | "role">,
  rendered: string,
  bundle: Bundle,
  values: Values,
): Promise<string> {
  const secrets = placeholders(bundle);
  const used = new Set<string>();
  const filled = replaceScalars(rendered, ({ value }) => {
    const secret = secrets.get(value) ?? values.get(value);
    if (secret !== undefined) used.add(value.replace(", PEM", ""));
    else if (/^<[a-z0-9.]+(, PEM)?>$/.test(value) || isReference(value))
      throw new UserError(`${node.hostname}: the secrets have no value for ${value}`);
    return secret;
  });
  const unused = bundleValues(bundle).find(([key]) => !used.has(`<${key}>`));
  if (node.role === "controlplane" && unused) {
    throw new UserError(
      `${node.hostname}: its machine config has no place for ${unused[0]} of the cluster's secrets. Is talosContract the version that the cluster was made with?`,
    );
  }
  if ([...values.keys()].some((reference) => rendered.includes(reference))) {
    const quoted = [...bundleValues(bundle).map(([, value]) => value), ...values.values()];
    await validate(filled, `${node.hostname}: `, quoted);
  }
  return filled;
}

/** Runs `talosctl gen config`. It does not say which patch is wrong, so they are then added one by one. */
async function generateConfig(
  cluster: Cluster,
  node: Node,
  patches: readonly Patch[],
  secrets: Bundle,
  isComplete: boolean,
): Promise<string> {
  // What talosctl applies to both roles can delete nothing that only one of them has.
  const patchFlag =
    node.role === "controlplane" ? "--config-patch-control-plane" : "--config-patch-worker";
  const generate = async (some: readonly Patch[]) => {
    const config = await runProgram(
      "talosctl",
      [
        ...["gen", "config", cluster.clusterName, cluster.endpoint, "--with-secrets", "/dev/stdin"],
        ...[
          "--talos-version",
          cluster.talosContract,
          "--kubernetes-version",
          cluster.kubernetesVersion.slice(1),
        ],
        ...[
          "--output-types",
          node.role,
          "--output",
          "-",
          "--with-docs=false",
          "--with-examples=false",
        ],
        // An argument has a limit of 128 KiB, and everybody on the computer can read it.
        ...some.flatMap((_, index) => [patchFlag, `@/dev/fd/${index + 3}`]),
      ],
      { inputs: [JSON.stringify(secrets), ...some.map(({ text }) => text)] },
    ).catch((error) => {
      throw error instanceof UserError
        ? new UserError(
            explained(error.message.replace(/^.*error patching [a-z ]+ configs?: /, "")),
          )
        : error;
    });
    assertReachable(config, node);
    if (isComplete) await validate(config, "");
    return config;
  };
  try {
    return await generate(patches);
  } catch (error) {
    for (const [index, patch] of patches.entries()) {
      await generate(patches.slice(0, index + 1)).catch((own: Error) => {
        throw new UserError(`${patch.file}: ${own.message}`);
      });
    }
    throw error;
  }
}

/** Refuses a patch that changes by what this program finds a node. */
function assertReachable(config: string, { hostname, role }: Node): void {
  const documents = documentsIn(config);
  const [name] = String(
    valueAt(documents, ["machine.network.hostname", "HostnameConfig.hostname"]) ?? hostname,
  ).split(".");
  // Kubernetes writes it in lower-case letters.
  if (name?.toLowerCase() !== hostname)
    throw new UserError(`it names ${hostname} ${name}. ${whereNamesAre}`);
  const type = valueAt(documents, ["machine.type"]);
  if (type !== role)
    throw new UserError(
      `it makes ${hostname} a ${type}. A node's role stands in the stack file: remove it from the patch`,
    );
  const port =
    valueAt(documents, [
      "cluster.controlPlane.localAPIServerPort",
      "KubeAPIServerConfig.apiPort",
    ]) ?? apiServerPort;
  if (port !== apiServerPort) {
    const repair = `phoebe reaches each API server at port ${apiServerPort}. Clients may have another one, by a load balancer in phoebe:endpoint`;
    throw new UserError(`it moves the API server to port ${port}. ${repair}`);
  }
}

const whereNamesAre = "A node's name is its hostname in the stack file: remove it from the patch";

/** What to write in the place of what talosctl refuses. */
const repairs: readonly [RegExp, string][] = [
  [/static hostname is already set|'auto' and 'hostname'/, whereNamesAre],
  [
    /JSON6902/,
    "Write the setting as it stands in a machine config. To remove one: cluster: { apiServer: { admissionControl: { $patch: delete } } }",
  ],
  [
    /\.machine\.install/,
    "The disk is installDisk in the stack file; other settings of the installation stand in UnattendedInstallConfig",
  ],
  [
    /already set in (the )?v1alpha1 config/,
    "Up to contract v1.13 it stands in the machine config itself, and from v1.14 on in a document of its own, for example KubeNodeConfig for labels: docs.siderolabs.com/talos",
  ],
];

function explained(message: string): string {
  const repair = repairs.find(([words]) => words.test(message))?.[1];
  return repair ? `${message}. ${repair}` : message;
}

async function validate(
  config: string,
  subject: string,
  secrets: readonly string[] = [],
): Promise<void> {
  try {
    await runProgram("talosctl", ["validate", "--config", "/dev/stdin", "--mode", "metal"], {
      inputs: [config],
    });
  } catch (error) {
    const said = secrets
      .reduce((words, secret) => words.replaceAll(secret, "…"), (error as Error).message)
      .replace(/\s+/g, " ");
    throw new UserError(
      explained(`${subject}talosctl validate refuses the machine config: ${said}`),
    );
  }
}

/** Makes a new bundle of secrets. */
export async function generateSecrets(talosContract: string): Promise<Bundle> {
  const made = await runProgram("talosctl", [
    "gen",
    "secrets",
    "--talos-version",
    talosContract,
    "--output-file",
    "-",
  ]);
  return parseWith(
    bundleSchema,
    parseYaml("talosctl gen secrets", made, { secret: true }),
    "talosctl gen secrets",
    { secret: true },
  );
}

/**
 * A configuration that Talos 1.12 and 1.13 understand as well, and that is enough to upgrade them: the node's name, and the
 * secrets by which the cluster is let in. The node keeps the address that it got by DHCP.
 */
export async function renderForOlderTalos(
  { hostname, role }: Pick<Node, "hostname" | "role">,
  machineConfig: string,
): Promise<string> {
  const contract = "v1.12";
  const [known, made] = await Promise.all([
    runProgram(
      "talosctl",
      ["gen", "secrets", "--from-controlplane-config", "/dev/stdin", "--output-file", "-"],
      {
        inputs: [machineConfig],
      },
    ),
    generateSecrets(contract),
  ]);
  const own = parseYaml("talosctl gen secrets", known, { secret: true }) as Bundle;
  // A worker's configuration has no key of an authority, and only the certificate of the one that signs for the Talos API.
  const secrets =
    role === "controlplane"
      ? own
      : { ...own, secrets: { ...made.secrets, ...own.secrets }, certs: made.certs };
  const endpoint = /^ *endpoint: (https:\/\/\S+:\d+)$/m.exec(machineConfig)?.[1] ?? "";
  const name = { apiVersion: "v1alpha1", kind: "HostnameConfig", auto: "off", hostname };
  const rendered = await runProgram(
    "talosctl",
    [
      ...[
        "gen",
        "config",
        hostname,
        endpoint,
        "--with-secrets",
        "/dev/stdin",
        "--talos-version",
        contract,
        "--kubernetes-version",
        "1.35.0",
      ],
      ...[
        "--output-types",
        role,
        "--output",
        "-",
        "--with-docs=false",
        "--with-examples=false",
        "--config-patch",
        JSON.stringify(name),
      ],
    ],
    { inputs: [JSON.stringify(secrets)] },
  );
  return rendered.replaceAll(made.certs.os.crt, own.certs.os.crt);
}
