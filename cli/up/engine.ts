/**
 * Runs Pulumi's CLI, and reads its engine events.
 *
 * Pulumi unlocks its state only if it ends in good order. It does not do so after the SIGHUP of a
 * closed terminal, or when it writes to a pipe that has no reader. So it runs in a session of its
 * own, writes to an unlinked file, and gets one SIGINT however this process ends. Ctrl-Z does not
 * reach that session, so it suspends only the screen.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { closeSync, fstatSync, readSync } from "node:fs";
import type { EngineEvent } from "@pulumi/pulumi/automation/index.js";
import { type Arguments, argv } from "../../lib/clients/arguments.ts";
import { openUnlinkedFile } from "../../lib/clients/process.ts";
import { projectRoot } from "../../lib/util/paths.ts";

/**
 * Starts Pulumi beside a shell that interrupts it when standard input closes. The system closes
 * that pipe even if this process is killed. `kill 0` signals the process group, as Ctrl-C does.
 */
const launcher = 'exec 3<&0; (read _ <&3; kill -INT 0) & exec pulumi "$@" </dev/null 3<&-';

/** One `pulumi preview` or `pulumi up`. */
export interface Engine {
  /** Resolves when Pulumi has exited, to its exit code or the signal that has ended it. */
  readonly exited: Promise<number | NodeJS.Signals>;
  /** Returns what Pulumi has printed since the last call: events, and lines of plain text. */
  read(): (EngineEvent | string)[];
  /** Acts as the first Ctrl-C: running steps are ended, and the state is saved. Can be repeated. */
  cancel(): void;
  /** Acts as a further Ctrl-C: Pulumi does not wait for its providers any longer. */
  terminate(): void;
}

/**
 * Starts Pulumi in the project's folder. Neither it nor its children can prompt in the terminal.
 *
 * @param env - Variables in addition to those of this process.
 */
export function startEngine(args: Arguments, env?: NodeJS.ProcessEnv): Engine {
  const output = openUnlinkedFile("");
  const all = argv`${args} --json --non-interactive --color=never`;
  const child = spawn("/bin/sh", ["-c", launcher, "sh", ...all], {
    cwd: projectRoot,
    env: { ...process.env, ...env, PULUMI_ENABLE_STREAMING_JSON_PREVIEW: "true" },
    detached: true,
    stdio: ["pipe", output, output],
  });

  let position = 0;
  const unread: string[] = [];
  const collect = (until: "last line break" | "end") => {
    const buffer = Buffer.alloc(fstatSync(output).size - position);
    const size = readSync(output, buffer, { position });
    const length = until === "end" ? size : buffer.lastIndexOf("\n") + 1;
    position += length;
    for (const line of buffer.toString("utf8", 0, length).split("\n")) if (line) unread.push(line);
  };

  let hasExited = false;
  return {
    exited: once(child, "exit").then(([code, signal]) => {
      hasExited = true;
      endPlugins(child.pid as number);
      collect("end");
      closeSync(output);
      return code ?? signal;
    }),
    read() {
      if (!hasExited) collect("last line break");
      return unread.splice(0).map(parseLine);
    },
    cancel: () => child.stdin?.destroy(),
    terminate: () => child.kill("SIGINT"),
  };
}

/**
 * Ends the plugins that remain in Pulumi's session, and interrupts the commands that they run, as
 * Pulumi does when it closes a plugin. Pulumi leaves them running if it is killed, and occasionally
 * leaves its language host after a short run. This needs Linux's pkill.
 */
function endPlugins(session: number): void {
  const signal = (name: string, ...pattern: string[]) =>
    spawnSync("pkill", [`-${name}`, "-s", String(session), ...pattern], { stdio: "ignore" });
  const hadPlugins = signal("TERM", "^pulumi-").status === 0;
  if (hadPlugins) signal("INT");
}

function parseLine(line: string): EngineEvent | string {
  try {
    const event = JSON.parse(line);
    return "sequence" in event ? event : line;
  } catch {
    return line;
  }
}
