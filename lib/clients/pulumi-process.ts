/** Finds the `pulumi` process that runs this program. Pulumi does not pass its ID. */

import { execFileSync } from "node:child_process";
import { readFileSync, readlinkSync } from "node:fs";
import { basename } from "node:path";
import { parseArgs } from "node:util";
import { recordInvocation } from "../util/command-line.ts";
import { UserError } from "../util/errors.ts";

/** A running process. */
export interface ProcessInfo {
  readonly pid: number;
  readonly parent: number;
  /** The name of its executable. Linux cuts it to 15 characters. */
  readonly name: string;
  /** Letters and digits that distinguish it from an earlier process with the same PID. */
  readonly startTime: string;
  /** Its first argument, such as `preview`. */
  readonly subcommand: string | undefined;
}

/**
 * The CLI's name, also with a version or as Nix wraps it. Its plugins, such as
 * `pulumi-language-nodejs`, do not match: they are started again for each evaluation.
 */
const cliName = /^\.?pulumi(-wrapped|[-_.]?v?\d.*)?$/;

/** Returns the nearest ancestor that is Pulumi's CLI. Undefined if there is none. */
function findPulumiProcess(): ProcessInfo | undefined {
  let ancestor = describeProcess(process.ppid);
  while (ancestor && !cliName.test(ancestor.name)) ancestor = describeProcess(ancestor.parent);
  return ancestor;
}

/** Makes this process the front end of each Pulumi that it starts, and describes it. */
export function becomeFrontEnd(subcommand: "up" | "preview"): ProcessInfo {
  const { pid, ppid: parent } = process;
  const startTime = describeProcess(pid)?.startTime ?? "unknown";
  const self = { pid, parent, name: "phoebe", startTime, subcommand };
  Object.assign(process.env, describeFrontEnd(self));
  return self;
}

/** Returns the variable from which the program learns of its front end. */
export function describeFrontEnd(frontEnd: ProcessInfo): NodeJS.ProcessEnv {
  return { PHOEBE_FRONT_END: JSON.stringify(frontEnd) };
}

/** Returns the `phoebe up` or `phoebe preview` that has started Pulumi, even if it has exited. */
export function findFrontEnd(): ProcessInfo | undefined {
  const json = process.env.PHOEBE_FRONT_END;
  return json ? JSON.parse(json) : undefined;
}

/** Returns the command that the user has started, which links a preview to its update. */
export const findUserCommand = () => findFrontEnd() ?? findPulumiProcess();

/** Reads those options of Pulumi's CLI that it does not pass on. All are absent if that fails. */
export function readPulumiOptions(): ReturnType<typeof parsePulumiOptions> {
  const pid = findPulumiProcess()?.pid;
  try {
    return parsePulumiOptions(pid ? argumentsOf(pid) : []);
  } catch {
    return parsePulumiOptions([]);
  }
}

/** Finds the options that matter to phoebe among the arguments and variables of Pulumi's CLI. */
export function parsePulumiOptions(args: readonly string[]) {
  const options = {
    stack: { type: "string", short: "s" },
    message: { type: "string", short: "m" },
    cwd: { type: "string", short: "C" },
  } as const;
  const { values, positionals } = parseArgs({ args: [...args], options, strict: false });
  const { env } = process;
  const command = positionals.find((word) => [...updates, ...otherOperations].includes(word));
  return {
    // Pulumi also accepts `-s=name`.
    stack: typeof values.stack === "string" ? values.stack.replace(/^=/, "") : undefined,
    /** Whether the command is an update or its preview. A command that is unknown may be one. */
    mayUpdate: !otherOperations.includes(command ?? ""),
    expectsNoChanges: isOn(values["expect-no-changes"], env.PULUMI_OPTION_EXPECT_NO_CHANGES),
    continuesOnError: isOn(
      values["continue-on-error"],
      env.PULUMI_OPTION_CONTINUE_ON_ERROR ?? env.PULUMI_CONTINUE_ON_ERROR,
    ),
    ignoresProtect: isOn(values["ignore-protect"], env.PULUMI_OPTION_IGNORE_PROTECT),
  };
}

/** The commands that can run a program, with their aliases. Only an update replaces resources. */
const updates = ["up", "update", "preview", "pre", "watch"];
const otherOperations = ["destroy", "down", "dn", "refresh"];

/** A flag overrides its variable. Only the flag is read with Go's `strconv.ParseBool`. */
const isOn = (flag: string | boolean | undefined, variable = ""): boolean =>
  flag === undefined ? /^(true|1)$/i.test(variable) : /^(true|t|1)$/i.test(String(flag));

/**
 * Refuses `--continue-on-error`. Pulumi 3.279.0 can crash with it during a halt, which leaves the
 * stack locked and its plugins running.
 *
 * @throws {UserError} If the option is set.
 */
export function assertStopsOnError({ continuesOnError } = readPulumiOptions()): void {
  if (!continuesOnError) return;
  throw new UserError(
    "Nothing was changed, because --continue-on-error can crash Pulumi when a rollout halts.\n" +
      "Remove the option. If a variable has set it, unset PULUMI_CONTINUE_ON_ERROR and\n" +
      "PULUMI_OPTION_CONTINUE_ON_ERROR.",
  );
}

/** Makes advice repeat the `--stack` of Pulumi's CLI, unless a command of phoebe has started it. */
export function recordPulumiInvocation(): void {
  if (!findFrontEnd()) recordInvocation({ stack: readPulumiOptions().stack });
}

/**
 * Whether Pulumi's CLI prints to a terminal. False if that is unknown. The program's own output is
 * always a pipe.
 */
export function isPulumiInTerminal(): boolean {
  const pid = findPulumiProcess()?.pid;
  if (!pid) return false;
  try {
    const output =
      process.platform === "linux"
        ? readlinkSync(`/proc/${pid}/fd/1`)
        : execFileSync("lsof", ["-a", `-p${pid}`, "-d1", "-Fn"], { stdio: "pipe", timeout: 2000 });
    return /\/dev\/(pts|tty)/.test(String(output));
  } catch {
    return false;
  }
}

/** Returns undefined if no process has this ID. */
export function describeProcess(pid: number): ProcessInfo | undefined {
  try {
    if (pid < 1) return undefined;
    return process.platform === "linux" ? readFromProc(pid) : readFromPs(pid);
  } catch {
    return undefined;
  }
}

/** @see https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html */
function readFromProc(pid: number): ProcessInfo {
  const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
  // The name is in parentheses, and may contain any character.
  const end = stat.lastIndexOf(")");
  const fields = stat.slice(end + 2).split(" ");
  return {
    pid,
    parent: Number(fields[1]),
    name: stat.slice(stat.indexOf("(") + 1, end),
    startTime: String(fields[19]),
    subcommand: argumentsOf(pid)[0],
  };
}

const argumentsOf = (pid: number) =>
  process.platform === "linux"
    ? readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(1)
    : readColumn(pid, "args").split(" ").slice(1);

const readColumn = (pid: number, column: string) =>
  execFileSync("ps", ["-o", `${column}=`, "-p", String(pid)], {
    encoding: "utf8",
    env: { PATH: process.env.PATH, LC_ALL: "C", TZ: "UTC" },
  }).trim();

function readFromPs(pid: number): ProcessInfo {
  const read = (column: string) => readColumn(pid, column);
  return {
    pid,
    parent: Number(read("ppid")),
    name: basename(read("comm")),
    startTime: read("lstart").replace(/\W/g, ""),
    subcommand: argumentsOf(pid)[0],
  };
}
