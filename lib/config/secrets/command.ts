import { execFileSync } from "node:child_process";
import { isDeepStrictEqual } from "node:util";
import { findFrontEnd } from "../../clients/pulumi-process.ts";
import { ConfigError } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { answerMinutes } from "../../util/slow-request.ts";
import { parseYaml } from "../../util/yaml.ts";

const allowedVariable = "PHOEBE_ALLOWED_SECRETS_COMMAND";

/** Adds to the error of a secrets tool that it had no terminal, as is the case in `phoebe up`. */
export const withPromptAdvice = (message: string) =>
  findFrontEnd()
    ? `${message}\nIt cannot prompt during a run. If it needs a password or a login, unlock its ` +
      "key or sign in first."
    : message;

/** Whether the stack's files may be a stranger's. `phoebe ci preview` always sets the variable. */
export const areFilesUntrusted = () => process.env[allowedVariable] !== undefined;

/**
 * Runs the command of `phoebe:secrets` without a shell, and returns its output.
 * CI pins the command in an environment variable, because a pull request can edit the stack file.
 *
 * @throws {ConfigError} If the command is not the pinned one, is not installed, or fails.
 */
export function runSecretsCommand(root: string, command: readonly string[]): string {
  const failure = (detail: string) =>
    new ConfigError("configuration", [{ path: "secrets.command", value: command[0], detail }]);

  const allowed = process.env[allowedVariable];
  if (allowed !== undefined && !isDeepStrictEqual(parseYaml(allowedVariable, allowed), command))
    throw failure(
      `was not run, because it differs from ${allowedVariable}. ` +
        `See ${docLink("guides/ci.md#enable-pulumi-preview")}`,
    );

  const [program = "", ...args] = command;
  try {
    return execFileSync(program, args, {
      cwd: root,
      encoding: "utf8",
      stdio: ["inherit", "pipe", "pipe"],
      timeout: answerMinutes * 60_000,
      killSignal: "SIGKILL",
    });
  } catch (error) {
    const { code, stderr, status } = error as { code?: string; stderr?: string; status?: number };
    if (code === "ENOENT")
      throw failure("was not found. Install it, and write each argument as a separate list item");
    const reason = stderr?.trim().split("\n").at(-1) || "no error message";
    const ending =
      code === "ETIMEDOUT"
        ? `did not finish in ${answerMinutes} minutes`
        : `exited with ${status ?? code ?? "a signal"}`;
    throw failure(withPromptAdvice(`${ending}: ${reason}`));
  }
}
