/** The external programs that phoebe runs: where they are, and how to install them. */
import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";

/** Where to get each tool. */
export const installHints = {
  talosctl: "https://github.com/siderolabs/talos/releases",
  kubectl: "https://kubernetes.io/docs/tasks/tools",
  helm: "https://helm.sh/docs/intro/install",
  pulumi: "https://www.pulumi.com/docs/install",
  sops: "https://getsops.io/docs",
  op: "https://developer.1password.com/docs/cli/get-started",
  git: "https://git-scm.com/downloads",
};

/** The name of an external program's executable. */
export type ToolName = keyof typeof installHints;

/** Says that a program is missing and, for a known tool, where to get it. */
export function notInstalled(program: string): string {
  const hint = installHints[program as ToolName];
  return `${program} is not installed${hint ? `: ${hint}` : ""}`;
}

/** Returns the path of a tool on the PATH, without running it. */
export function findTool(name: ToolName): string | undefined {
  return (process.env.PATH ?? "")
    .split(delimiter)
    .map((folder) => join(folder, name))
    .find(isExecutable);
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
