/** `phoebe render`: the machine configs of all nodes without their secrets, and what a change does to them. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { UserError } from "../config/errors.ts";
import { removeWorktree } from "../config/git.ts";
import {
  type DeclaredNode,
  readStack,
  readStackFile,
  type Stack,
  stackFiles,
} from "../config/load.ts";
import { officialFactory } from "../config/schema.ts";
import { root } from "./stack.ts";

export async function render({
  stack,
  out,
  diff,
}: {
  stack?: string;
  out?: string;
  diff?: string;
}): Promise<number> {
  const stacks = stack ? [stack] : [];
  const configs = await renderStacks(stacks);
  if (diff)
    process.stdout.write(
      difference(diff, stacks, configs) || `No machine config differs from ${diff}.\n`,
    );
  else if (out) write(resolve(process.env.INIT_CWD ?? "", out), configs);
  else
    for (const [path, { text, iso, pxe }] of configs)
      process.stdout.write(`# ${path}\n# Boots from ${iso}\n# or ${pxe}\n${text}\n`);
  return 0;
}

/** From what a machine boots that is yet to become this node: from a drive, or over the network. */
function bootImages(
  { imageFactoryUrl, talosVersion, secureBoot }: Stack,
  { schematic, arch, talosVersion: nodeVersion = talosVersion }: DeclaredNode,
) {
  const image = `${schematic.id}/${nodeVersion}/metal-${arch}${secureBoot ? "-secureboot" : ""}`;
  // The official factory has a host of its own for PXE.
  const pxe =
    imageFactoryUrl === officialFactory ? "https://pxe.factory.talos.dev" : imageFactoryUrl;
  return { iso: `${imageFactoryUrl}/image/${image}.iso`, pxe: `${pxe}/pxe/${image}` };
}

interface Rendered extends ReturnType<typeof bootImages> {
  readonly text: string;
}

/** By `<stack>/<hostname>.yaml`. */
async function renderStacks(named: readonly string[]): Promise<Map<string, Rendered>> {
  const configs = new Map<string, Rendered>();
  for (const stack of named.length > 0 ? named : stackFiles(root).keys()) {
    const file = `Pulumi.${stack}.yaml`;
    const read = await readStack(root, file, readStackFile(root, file));
    for (const node of read.nodes)
      configs.set(`${stack}/${node.hostname}.yaml`, {
        text: read.configs.get(node.hostname) ?? "",
        ...bootImages(read, node),
      });
  }
  return configs;
}

function write(folder: string, configs: ReadonlyMap<string, Rendered>): void {
  for (const [path, { text }] of configs) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
  }
}

/** The commit renders with its own code, so that a change of the program shows as well. */
function difference(
  commit: string,
  stacks: readonly string[],
  configs: ReadonlyMap<string, Rendered>,
): string {
  const folder = mkdtempSync(join(tmpdir(), "render-"));
  const checkout = join(folder, "checkout");
  try {
    run("git", ["worktree", "add", "--detach", checkout, commit], root);
    symlinkSync(join(root, "node_modules"), join(checkout, "node_modules"));
    const there = stacks.filter((stack) => stackFiles(checkout).has(stack));
    if (stacks.length === 0 || there.length > 0)
      run(
        process.execPath,
        [
          "cli/main.ts",
          "render",
          "--out",
          join(folder, "before"),
          ...there.flatMap((name) => ["--stack", name]),
        ],
        checkout,
      );
    write(join(folder, "after"), configs);
    mkdirSync(join(folder, "before"), { recursive: true });
    const flags = [
      "--no-index",
      "--no-color",
      "--no-ext-diff",
      "--src-prefix=",
      "--dst-prefix=",
      "--unified=5",
    ];
    return spawnSync("git", ["diff", ...flags, "before", "after"], {
      cwd: folder,
      encoding: "utf8",
      maxBuffer: 2 ** 26,
    }).stdout;
  } finally {
    removeWorktree(root, checkout);
    rmSync(folder, { recursive: true, force: true });
  }
}

function run(program: string, args: readonly string[], cwd: string): void {
  try {
    execFileSync(program, args, {
      cwd,
      encoding: "utf8",
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, INIT_CWD: cwd },
    });
  } catch (error) {
    throw new UserError(
      `${program} ${args[0]} ${args[1]}: ${(error as { stderr?: string }).stderr?.trim() || (error as Error).message}`,
    );
  }
}
