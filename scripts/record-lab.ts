/**
 * Records a halt and its revert as the README's animation: `node scripts/record-lab.ts`. It needs
 * tmux, and the shell of a new lab. The animation has the terminal's whole screens, unedited, and
 * plays faster than they were recorded.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import { execa, execaSync } from "execa";
import { type Frame, renderTerminal, terminalSize } from "./terminal-svg.ts";

const stackFile = "Pulumi.lab.yaml";
const driver = `apiVersion: apps/v1
kind: DaemonSet
metadata: { name: driver }
spec:
  selector: { matchLabels: { app: driver } }
  template:
    metadata: { labels: { app: driver } }
    spec: { containers: [{ name: driver, image: driver }], tolerations: [{ operator: Exists }] }
`;

const tmuxSocket = ["-L", "phoebe-recording"];
const tmux = (...args: string[]) => execa("tmux", [...tmuxSocket, ...args]);
const setFault = (kind: string) => execa("node", ["lab/main.ts", "fault", "lab-k-ctrl-01", kind]);

const frames: Frame[] = [];

/** Records each new screen until one matches `end`. The animation shows that one for `seconds`. */
async function recordUntil(end: RegExp, seconds: number): Promise<void> {
  const withoutTimes = (lines: readonly string[] = []) => lines.join().replace(/\d+[ms]/g, "");
  for (;;) {
    await setTimeout(1000);
    const screen = (await tmux("capture-pane", "-p", "-e")).stdout.trimEnd();
    const lines = screen.split("\n");
    if (end.test(stripVTControlCharacters(screen).trimEnd())) {
      console.log(screen);
      frames.push({ lines, seconds });
      return;
    }
    if (withoutTimes(lines) !== withoutTimes(frames.at(-1)?.lines))
      frames.push({ lines, seconds: 0.7 });
  }
}

/** Sets the Talos version, runs a command, and confirms its plan. */
async function recordRun(version: string, command: string): Promise<void> {
  const prompt = /\n\$$/;
  await tmux("send-keys", "C-l", `pulumi config set phoebe:talosVersion ${version}`, "Enter");
  await recordUntil(prompt, 1.5);
  await tmux("send-keys", command, "Enter");
  await recordUntil(/Apply this to the stack/, 5);
  await tmux("send-keys", "yes", "Enter");
  await recordUntil(prompt, 10);
}

if (!process.env.KUBECONFIG?.includes(".lab"))
  throw new Error("Run this in a lab's shell: npm run lab && npm run lab -- shell");

const original = readFileSync(stackFile);
process.on("exit", () => writeFileSync(stackFile, original));
process.on("SIGINT", () => process.exit(130));

// The next Talos breaks a workload on the first node.
await execa("kubectl", ["apply", "--filename", "-"], { input: driver });
await execa("kubectl", ["rollout", "status", "daemonset/driver"]);
await execa("pulumi", ["config", "set", "phoebe:nodeTimeout", "60"]);
await setFault("driver-fails");

const size = ["-x", String(terminalSize.columns), "-y", String(terminalSize.rows)];
await tmux("new-session", "-d", ...size, "env PS1='$ ' bash --norc");
process.on("exit", () => execaSync("tmux", [...tmuxSocket, "kill-server"]));
await setTimeout(1000);

await recordRun("v1.15.1", "phoebe up");
const halt = frames.length - 1;
// A fault does not depend on the version.
await setFault("clear");
await recordRun("v1.15.0", "PHOEBE_ALLOW=downgrade/v1.15.1 phoebe up");

const title = "A Talos upgrade breaks a workload, halts after one node, and is reverted";
// The loop begins at the halt, because most readers see only the first frame.
const loop = [...frames.slice(halt), ...frames.slice(0, halt)];
writeFileSync("docs/lab.svg", renderTerminal(title, loop));
