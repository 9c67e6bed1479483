/**
 * The acceptance test's throwaway stack. Each run keeps its files, secrets and Pulumi state in one
 * folder.
 */
import { randomUUID } from "node:crypto";
import {
  appendFileSync,
  copyFileSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { resolve } from "node:path";
import { parse, stringify } from "yaml";
import { quote } from "../../lab/shell.ts";
import { hostPort } from "../../lib/util/address.ts";
import { minorOf } from "../../lib/util/versions.ts";
import { runTool } from "../support/programs.ts";
import type { Machine } from "./machines.ts";
import type { Settings } from "./options.ts";

/** The name of the stack file in the run's folder. */
export const stackFile = "Pulumi.acceptance.yaml";

/** The values that the test sets in every node's machine config. */
export interface Patch {
  readonly swappiness: string;
  readonly otherSysctls?: Readonly<Record<string, string>>;
  readonly environment?: Readonly<Record<string, string>>;
}

/**
 * Creates the stack unless it exists, selects it and returns its initial settings. Patches and apps
 * are copied every time, so that a resumed run gets the user's corrections.
 */
export async function prepareStack(
  folder: string,
  machines: readonly Machine[],
  overrides: Settings,
): Promise<Settings> {
  const settings = {
    clusterName: "acceptance",
    endpoint: `https://${hostPort(machines[0]?.address ?? "", 6443)}`,
    allowSchedulingOnControlPlanes: true,
    backupDir: `${folder}/backups`,
    schematic: `${folder}/schematic.yaml`,
    apps: `${folder}/apps`,
    ...overrides,
    nodes: machines,
    secrets: `${folder}/talsecret.yaml`,
    patches: `${folder}/patches`,
  };
  writeFiles(folder, overrides);
  selectStack(folder);
  if (!existsSync(`${folder}/${stackFile}`)) {
    await generateCredentials(folder, settings);
    await initStack(folder);
  }
  return settings;
}

function writeFiles(folder: string, { patches, nodeTimeout }: Settings): void {
  mkdirSync(`${folder}/patches/global`, { recursive: true });
  if (patches) cpSync(String(patches), `${folder}/patches`, { recursive: true });

  cpSync("apps", `${folder}/apps`, { recursive: true });
  for (const file of globSync(`${folder}/apps/*/*/release.yaml`)) {
    // A slow machine needs more than Helm's default of five minutes to pull the images.
    if (!/^timeout:/m.test(readFileSync(file, "utf8")))
      appendFileSync(file, `timeout: ${nodeTimeout}\n`);
  }

  const customization = {
    systemExtensions: { officialExtensions: ["siderolabs/util-linux-tools"] },
  };
  writeFileSync(`${folder}/schematic.yaml`, "customization: {}\n");
  writeFileSync(`${folder}/other-schematic.yaml`, stringify({ customization }));
}

/** Points this process's tools at the stack, and writes `env.sh` to do the same for a shell. */
function selectStack(folder: string): void {
  const variables = {
    PULUMI_BACKEND_URL: `file://${resolve(folder, "state")}?metadata=skip`,
    PULUMI_CONFIG_PASSPHRASE_FILE: resolve(folder, "passphrase"),
    PULUMI_OPTION_STACK: "acceptance",
    PULUMI_OPTION_CONFIG_FILE: resolve(folder, stackFile),
    KUBECONFIG: resolve(folder, "kubeconfig"),
    TALOSCONFIG: resolve(folder, "talosconfig"),
  };
  delete process.env.PULUMI_CONFIG_PASSPHRASE;
  Object.assign(process.env, variables);

  const lines = Object.entries(variables).map(([name, value]) => `export ${name}=${quote(value)}`);
  writeFileSync(`${folder}/env.sh`, ["unset PULUMI_CONFIG_PASSPHRASE", ...lines, ""].join("\n"));
}

async function generateCredentials(folder: string, settings: Settings): Promise<void> {
  const { secrets, endpoint, talosContract } = settings;
  const generate = (...args: string[]) => runTool("talosctl", ["gen", ...args]);
  await generate("secrets", `--talos-version=${talosContract}`, `--output-file=${secrets}`);
  const output = ["--output-types=talosconfig", `--output=${folder}/talosconfig`];
  await generate("config", "acceptance", String(endpoint), `--with-secrets=${secrets}`, ...output);
}

async function initStack(folder: string): Promise<void> {
  mkdirSync(`${folder}/state`, { recursive: true });
  writeFileSync(`${folder}/passphrase`, randomUUID());
  // Pulumi writes the passphrase's salt into a stack file beside Pulumi.yaml.
  copyFileSync("Pulumi.yaml", `${folder}/Pulumi.yaml`);
  const flags = ["--stack=acceptance", "--no-select", "--non-interactive", `--cwd=${folder}`];
  await runTool("pulumi", ["stack", "init", ...flags]);
}

/** Replaces the stack file's settings, and keeps Pulumi's `encryptionsalt`. */
export function writeSettings(folder: string, settings: Settings): void {
  const file = `${folder}/${stackFile}`;
  const config = Object.fromEntries(
    Object.entries(settings).map(([key, value]) => [`phoebe:${key}`, value]),
  );
  writeFileSync(file, stringify({ ...parse(readFileSync(file, "utf8")), config }));
}

/**
 * Writes the test's machine config patch. From `talosContract` v1.14, sysctls and environment
 * variables are separate config documents instead of keys under `machine`.
 */
export function writePatch(folder: string, patch: Patch, talosContract: string): void {
  const { swappiness, otherSysctls, environment: env } = patch;
  const sysctls = { "vm.swappiness": swappiness, ...otherSysctls };
  const apiVersion = "v1alpha1";
  const documents =
    minorOf(talosContract) < minorOf("v1.14")
      ? [{ machine: { sysctls, env } }]
      : [
          { apiVersion, kind: "SysctlConfig", params: sysctls },
          ...(env ? [{ apiVersion, kind: "EnvironmentConfig", variables: env }] : []),
        ];
  const text = documents.map((document) => stringify(document)).join("---\n");
  writeFileSync(`${folder}/patches/global/acceptance.yaml`, text);
}
