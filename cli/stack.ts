import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { UserError } from "../config/errors.ts";
import { type OpenedStack, openStack, readStack, readStackFile } from "../config/load.ts";
import { projectRoot } from "../config/paths.ts";
import { syncLabStackFile } from "../lab/shell.ts";

/** The project's folder. */
export const root = projectRoot;

// npm puts a pulumi of its own first on PATH, which would download itself now.
const folders = (process.env.PATH ?? "")
  .split(":")
  .filter((folder) => !folder.endsWith("node_modules/.bin"));
/** The Pulumi that its owner uses. */
export const pulumi = folders.map((folder) => join(folder, "pulumi")).find(existsSync) ?? "pulumi";

/** Opens a stack by its name, or the selected one. In a lab's shell the environment names the stack file. */
export async function openSelectedStack(named: string | undefined): Promise<OpenedStack> {
  const { PULUMI_OPTION_STACK: selected, PULUMI_OPTION_CONFIG_FILE: file } = process.env;
  const name = named ?? selected ?? selectedStack();
  const isLab = file !== undefined && (selected === undefined || name === selected);
  // A real cluster takes none of the lab's values.
  if (!isLab) delete process.env.PHOEBE_LAB;
  if (isLab) syncLabStackFile(resolve(root, file));
  const stackFile = isLab ? relative(root, resolve(root, file)) : `Pulumi.${name}.yaml`;
  const stack = await readStack(root, stackFile, readStackFile(root, stackFile));
  return openStack(root, stack, { charts: false });
}

export function selectedStack(): string {
  try {
    const args = ["stack", "--show-name", "--non-interactive"];
    return execFileSync(pulumi, args, {
      cwd: root,
      encoding: "utf8",
      stdio: ["ignore", "pipe", "pipe"],
    }).trim();
  } catch (error) {
    const { code, stderr } = error as { code?: string; stderr?: string };
    throw new UserError(
      code === "ENOENT"
        ? "Pulumi is not installed: name the stack"
        : `No stack is selected: ${stderr?.trim()}`,
    );
  }
}
