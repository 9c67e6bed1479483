/** Pulumi as a lab runs it: with a state of the lab's own. */
import { type ChildProcess, spawn } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, relative, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { parse } from "yaml";
import { UserError } from "../config/errors.ts";
import { packageScript } from "../config/paths.ts";
import { writeSecret } from "./stack.ts";
import {
  cache,
  ensure,
  etcd,
  helm,
  helmCli,
  isOnline,
  kubernetes,
  machines,
  programOf,
  pulumi,
  root,
  talosctl,
} from "./tools.ts";

/** Pulumi's plugins are those of all labs. */
const home = join(cache, "home");

/** Has a shell address the lab: what an owner's shell has, with Pulumi, its state and the clients' configuration moved here. */
export function environment(folder: string, stack: string): Record<string, string> {
  const path = [
    join(folder, "commands"),
    join(root, "node_modules/.bin"),
    ...(process.env.PATH ?? "").split(":"),
  ];
  return {
    PATH: [...new Set(path)].join(":"),
    PULUMI_HOME: home,
    // Without metadata: its side file is not written at once, and a kill in the middle leaves a state that cannot be read.
    PULUMI_BACKEND_URL: `file://${folder}/state?metadata=skip`,
    PULUMI_CONFIG_PASSPHRASE_FILE: join(folder, "passphrase"),
    PULUMI_OPTION_STACK: stack,
    PULUMI_OPTION_CONFIG_FILE: join(folder, `Pulumi.${stack}.yaml`),
    PULUMI_SKIP_UPDATE_CHECK: "true", // it would ask the internet
    KUBECONFIG: join(folder, `kubeconfig.${stack}`),
    KUBECACHEDIR: join(folder, "kubectl"),
    TALOSCONFIG: join(folder, `talosconfig.${stack}`),
    LAB_TOOLS: cache,
    PHOEBE_LAB: relative(root, folder),
  };
}

/** Variables of the caller that would turn the lab's Pulumi elsewhere. */
export const foreign = (own: Record<string, string>) =>
  Object.keys(process.env).filter((name) => name.startsWith("PULUMI_") && !(name in own));

/** Has all programs at hand that a stack with this version of Kubernetes needs, and those that a person calls in the lab's folder of commands. */
export async function preparePrograms(folder: string, kubernetesVersion: string): Promise<void> {
  const hasOwnPlugins = await preparePlugins();
  await ensure([
    pulumi(),
    talosctl(),
    etcd(),
    helmCli(),
    kubernetes(kubernetesVersion),
    ...(hasOwnPlugins ? [helm()] : []),
  ]);
  const commands = join(folder, "commands");
  mkdirSync(commands, { recursive: true, mode: 0o700 });
  for (const [name, target] of [
    ["phoebe", join(import.meta.dirname, "../cli/main.ts")],
    ["talosctl", programOf(talosctl())],
    ["helm", programOf(helmCli(), "helm")],
    ["etcd", programOf(etcd())],
    ["etcdutl", programOf(etcd(), "etcdutl")],
    ["kubectl", programOf(kubernetes(kubernetesVersion), "kubectl")],
  ] as const) {
    rmSync(join(commands, name), { force: true });
    symlinkSync(target, join(commands, name));
  }
  const program = programOf(pulumi());
  writePluginRunner(commands);
  // A Pulumi that was downloaded has its language host beside it.
  const host = join(dirname(program), "pulumi-language-nodejs");
  if (!existsSync(host)) writeLauncher(host, "nodejs");
}

/** Pulumi downloads its plugins by itself. Without internet it gets the lab's own, and the answer is true. */
async function preparePlugins(): Promise<boolean> {
  const plugins = ["@pulumiverse/talos", "@pulumi/kubernetes", "@pulumi/command"].map((name) => {
    const description = JSON.parse(
      readFileSync(createRequire(import.meta.url).resolve(`${name}/package.json`), "utf8"),
    ) as {
      pulumi: { name: string; version: string };
    };
    const { name: plugin, version } = description.pulumi;
    return { name: plugin, folder: join(home, "plugins", `resource-${plugin}-v${version}`) };
  });
  const missing = plugins.filter(({ folder }) => !existsSync(folder));
  if (missing.length > 0 && !(await isOnline()))
    for (const { name, folder } of missing)
      writeLauncher(join(folder, `pulumi-resource-${name}`), name);
  return plugins.some(
    ({ name, folder }) =>
      name === "kubernetes" && isLauncher(join(folder, "pulumi-resource-kubernetes")),
  );
}

/** An official plugin is a large program. */
const isLauncher = (path: string) => existsSync(path) && statSync(path).size < 1000;

/** Projects share the launchers, so each finds its project's plugin through the lab's PATH. */
function writeLauncher(path: string, plugin: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  writeFileSync(path, `#!/bin/sh\nexec phoebe-lab-plugin ${plugin} "$@"\n`, { mode: 0o755 });
}

function writePluginRunner(commands: string): void {
  const script = `#!/bin/sh
plugin=$1
shift
export NODE_COMPILE_CACHE="${root}/node_modules/.cache/node"
exec node "${packageScript("lab/plugins/$plugin.ts")}" "$@"
`;
  writeFileSync(join(commands, "phoebe-lab-plugin"), script, { mode: 0o755 });
}

/**
 * Writes the lab's `pulumi`. It has the lab follow what its owner has edited since, before Pulumi reads that, and `pulumi config` changes the owner's
 * stack file and not the lab's.
 */
export function writeCommand(
  folder: string,
  stack: string,
  sources: readonly string[],
  evalLine: string,
): void {
  const own = join(folder, `Pulumi.${stack}.yaml`);
  const files = sources.map((file) => `"${resolve(root, file)}"`).join(" ");
  const follow = `node "${packageScript("lab/commands.ts")}" follow --dir "${folder}" --stack ${stack}`;
  const script = `#!/bin/sh
case "$PULUMI_OPTION_CONFIG_FILE $1" in
"${own} "up | "${own} "update | "${own} "preview | "${own} "refresh)
  [ -z "$(find ${files} -newer "${own}" 2>/dev/null | head -n 1)" ] || ${follow} || exit ;;
"${folder}/"*" "up | "${folder}/"*" "update | "${folder}/"*" "preview | "${folder}/"*" "refresh)
  echo "The stack $PULUMI_OPTION_STACK is switched off, and ${stack} runs in its place. To use that in this shell: ${evalLine.replaceAll(/["$]/g, "\\$&")}" >&2
  exit 1 ;;
"${folder}/"*" "config) unset PULUMI_OPTION_CONFIG_FILE ;;
esac
exec "${programOf(pulumi())}" "$@"
`;
  writeFileSync(join(folder, "commands/pulumi"), script, { mode: 0o755 });
}

/** Makes the stack in the lab's state, once. */
export async function initStack(folder: string, stack: string, passphrase: string): Promise<void> {
  const { name } = parse(readFileSync(join(root, "Pulumi.yaml"), "utf8")) as { name: string };
  if (existsSync(join(folder, "state/.pulumi/stacks", name, `${stack}.json`))) return;
  if (!existsSync(join(folder, "passphrase"))) writeSecret(join(folder, "passphrase"), passphrase);
  mkdirSync(join(folder, "state"), { recursive: true, mode: 0o700 });
  // Pulumi writes the salt of the passphrase beside the project file: here into the lab's stack file, never into the owner's.
  writeFileSync(join(folder, "Pulumi.yaml"), `name: ${name}\nruntime: nodejs\n`);
  const own = Object.entries(environment(folder, stack)).filter(
    ([key]) => !key.startsWith("PULUMI_OPTION_"),
  );
  await output(
    start(folder, stack, ["stack", "select", stack, "--create", "--non-interactive"], "pipe", {
      cwd: folder,
      env: Object.fromEntries(own),
    }),
  );
}

/** Runs `pulumi up` with its output on this terminal. Returns its exit code. */
export function up(folder: string, stack: string): Promise<number> {
  const isInteractive = process.stdin.isTTY && process.stdout.isTTY;
  const plain = isInteractive ? [] : ["--non-interactive", "--color=never"];
  const child = start(
    folder,
    stack,
    ["up", "--yes", "--skip-preview", "--suppress-permalink=true", "--suppress-outputs", ...plain],
    "inherit",
  );
  // Ctrl-C on a terminal reaches it by itself, and a second one would be taken for impatience.
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.on(signal, () => (signal === "SIGINT" && isInteractive) || child.kill("SIGINT"));
  return new Promise((done) => {
    child.once("close", (code) => done(code ?? 1));
  });
}

/** The outputs of a stack, secret ones in plain text: never to be printed. */
export async function outputs(folder: string, stack: string): Promise<Record<string, string>> {
  return JSON.parse(
    await output(
      start(
        folder,
        stack,
        ["stack", "output", "--json", "--show-secrets", "--non-interactive"],
        "pipe",
      ),
    ),
  );
}

/** Starts the program itself, and not a shim, so that signals reach it. It is interrupted when this process ends, by whatever. */
function start(
  folder: string,
  stack: string,
  args: readonly string[],
  stdio: "inherit" | "pipe",
  { cwd = root, env = environment(folder, stack) } = {},
): ChildProcess {
  const others = Object.entries(process.env).filter(([name]) => !name.startsWith("PULUMI_"));
  return spawn(machines, ["run", programOf(pulumi()), ...args], {
    cwd,
    env: { ...Object.fromEntries(others), ...env },
    stdio,
  });
}

async function output(child: ChildProcess): Promise<string> {
  const { stdout, stderr } = child;
  if (!stdout || !stderr) throw new Error("unreachable");
  const ended = new Promise((done) => child.once("close", done));
  const [said, problems, code] = await Promise.all([text(stdout), text(stderr), ended]);
  if (code !== 0)
    throw new UserError(
      `pulumi ${child.spawnargs.slice(3, 5).join(" ")} ended with ${code}: ${problems.trim()}`,
    );
  return said;
}
