/** Points Pulumi and the other tools at a lab, which has its own state and credentials. */

import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { parse } from "yaml";
import { argv } from "../lib/clients/arguments.ts";
import { runProgram } from "../lib/clients/process.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { packageRoot, packageScript, projectRoot } from "../lib/util/paths.ts";
import { labCommand, labStackFile, readLab } from "./folder.ts";
import { phoebeOfProject } from "./project.ts";
import { writeSecret } from "./secrets.ts";
import { quote, syncScriptOf, writeScript } from "./shell.ts";
import type { Lab } from "./stack.ts";
import { programOf, pulumi, toolCache } from "./tools.ts";

/**
 * Returns the folder of Pulumi's plugins, which labs share. Labs with `--stand-ins` have their own,
 * which never holds a downloaded plugin.
 */
export const pulumiHomeOf = (lab?: Pick<Lab, "standIns">) =>
  join(toolCache, lab?.standIns ? "home-stand-ins" : "home");

/** The variables that point phoebe, pulumi, kubectl and talosctl at a lab. */
export function labVariables(folder: string, stack: string): Record<string, string> {
  const path = [
    join(folder, "commands"),
    join(projectRoot, "node_modules/.bin"),
    ...(process.env.PATH ?? "").split(":"),
  ];
  return {
    PATH: [...new Set(path)].join(":"),
    LAB_TOOLS: toolCache,
    PHOEBE_PROBE_SUBNET: "127.0.0.0/8",
    PULUMI_HOME: pulumiHomeOf(readLab(folder)),
    PULUMI_LANGUAGE_NODEJS_RUN_PATH: packageScript("lab/run-program.ts"),
    // metadata=skip: a kill while Pulumi writes a metadata file could leave the state unreadable.
    PULUMI_BACKEND_URL: `file://${folder}/state?metadata=skip`,
    PULUMI_CONFIG_PASSPHRASE_FILE: join(folder, "passphrase"),
    PULUMI_OPTION_STACK: stack,
    PULUMI_OPTION_CONFIG_FILE: labStackFile(folder, stack),
    PULUMI_SKIP_UPDATE_CHECK: "true",
    KUBECONFIG: join(folder, `kubeconfig.${stack}`),
    KUBECACHEDIR: join(folder, "kubectl"),
    TALOSCONFIG: join(folder, `talosconfig.${stack}`),
    // While that file is missing, talosctl would fall back on ~/.talos/config.
    TALOS_HOME: join(folder, "talosctl"),
    // A shim of mise would give its program the variables in the user's mise.toml.
    MISE_NO_ENV: "1",
  };
}

/** The variables that a lab does not inherit. */
const withheldVariables = [
  // These lead to a real backend, cluster, saved plan or vault.
  /^(PULUMI_|PHOEBE_|HELM_(KUBE|NAMESPACE|DRIVER)|KUBERNETES_|OP_|SOPS_)/,
  // These run the user's code in bash, which could set the others again.
  /^(PROMPT_COMMAND$|BASH_ENV$|BASH_FUNC_)/,
  // `npm run` sets these for its own script only.
  /^(INIT_CWD$|npm_(?!config_)|npm_config_(local_prefix|omit_lockfile_registry_resolved)$)/,
];

/** The complete environment of everything that a lab starts. */
export function labEnvironment(folder: string, stack: string): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(
    ([name]) => !withheldVariables.some((pattern) => pattern.test(name)),
  );
  return { ...Object.fromEntries(inherited), ...labVariables(folder, stack) };
}

/** The environment for Pulumi and phoebe, if a lab command starts them. */
export function processEnvironment(folder: string, stack: string): NodeJS.ProcessEnv {
  // Skip `npm run lab -- sync`, which would wait forever for the lock that this command holds.
  return { ...labEnvironment(folder, stack), LAB_SYNCED: "1" };
}

/**
 * Writes a script that updates the lab's copy of the stack file, and wrappers of `pulumi` and
 * `phoebe` that run that script before a command that uses the cluster. `pulumi config` edits the
 * user's stack file instead of the copy.
 */
export function writeShellWrappers(folder: string, stack: string, cluster: Cluster): void {
  writeSyncScript(folder, stack, cluster);
  writeScript(join(folder, "commands/pulumi"), [
    `case "$PULUMI_OPTION_CONFIG_FILE" in ${quote(folder)}/*)`,
    '  case "$1" in',
    `  up | update | preview | refresh) ${quote(syncScriptOf(folder))} || exit ;;`,
    "  config) unset PULUMI_OPTION_CONFIG_FILE ;;",
    "  esac",
    "esac",
    `exec ${quote(programOf(pulumi()))} "$@"`,
  ]);
  writeScript(join(folder, "commands/phoebe"), [
    `case "$PULUMI_OPTION_CONFIG_FILE" in ${quote(folder)}/*)`,
    '  case "$1" in',
    '  "" | -* | init | import | integrate | store-secrets | validate | render) ;;',
    `  *) ${quote(syncScriptOf(folder))} || exit ;;`,
    "  esac",
    "esac",
    `exec node ${quote(phoebeOfProject("command"))} "$@"`,
  ]);
}

/** Writes a script that runs `npm run lab -- sync` if the stack's files are newer than the lab's. */
function writeSyncScript(folder: string, stack: string, { patches, apps }: Cluster): void {
  const copy = quote(labStackFile(folder, stack));
  const sources = [
    "Pulumi.yaml",
    `Pulumi.${stack}.yaml`,
    join(packageRoot, "lab/charts"),
    patches ?? [],
    apps,
  ]
    .flat()
    .map((path) => quote(resolve(projectRoot, path)));
  const hint = `To use ${stack}, type exit, and run: ${labCommand(folder, "shell")}`;
  const sync = [packageScript("lab/main.ts"), "sync", "--dir", folder, "--stack", stack];
  writeScript(syncScriptOf(folder), [
    '[ -z "$LAB_SYNCED" ] || exit 0',
    `if [ "$PULUMI_OPTION_CONFIG_FILE" != ${copy} ]; then`,
    `  echo "The stack $PULUMI_OPTION_STACK is switched off." ${quote(hint)} >&2`,
    "  exit 1",
    "fi",
    `[ -n "$(find ${sources.join(" ")} -newer ${copy} 2>/dev/null | head -n 1)" ] || exit 0`,
    `cd ${quote(projectRoot)} && exec node ${sync.map(quote).join(" ")}`,
  ]);
}

/** Creates the stack in the lab's backend, unless it exists. */
export async function initStack(folder: string, stack: string): Promise<void> {
  const { name } = parse(readFileSync(join(projectRoot, "Pulumi.yaml"), "utf8"));
  if (existsSync(join(folder, "state/.pulumi/stacks", name, `${stack}.json`))) return;

  const passphrase = join(folder, "passphrase");
  if (!existsSync(passphrase)) writeSecret(passphrase, randomBytes(32).toString("base64url"));
  mkdirSync(join(folder, "state"), { recursive: true, mode: 0o700 });

  // Pulumi writes the passphrase's salt into the stack file beside Pulumi.yaml. A project file in
  // the lab's folder keeps it out of the user's stack file.
  writeFileSync(join(folder, "Pulumi.yaml"), `name: ${name}\nruntime: nodejs\n`);
  const args = argv`stack select ${stack} --create --non-interactive --cwd ${folder}`;
  const env = {
    ...processEnvironment(folder, stack),
    PULUMI_OPTION_STACK: undefined,
    PULUMI_OPTION_CONFIG_FILE: undefined,
  };
  await runProgram(programOf(pulumi()), args, { env });
}

/** Saves the stack's kubeconfig and talosconfig outputs where {@link labVariables} points. */
export async function saveClientConfigs(folder: string, stack: string): Promise<void> {
  const args = argv`stack output --json --show-secrets --non-interactive`;
  const env = processEnvironment(folder, stack);
  const outputs = JSON.parse(await runProgram(programOf(pulumi()), args, { env }));
  for (const name of ["kubeconfig", "talosconfig"])
    if (outputs[name]) writeSecret(join(folder, `${name}.${stack}`), outputs[name]);
}
