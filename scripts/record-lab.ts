/**
 * Records a lab run as the README's animation: `node scripts/record-lab.ts`. It needs a clone
 * without a lab, and leaves the new lab running. Output is unedited, but waits are shortened.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { execa } from "execa";
import { type RecordedLine, renderTerminal } from "./terminal-svg.ts";

const stackFile = "Pulumi.lab.yaml";
const commands = [
  "npm run lab",
  'eval "$(npm run --silent lab -- env)"',
  "pulumi config set phoebe:talosVersion v1.14.8",
  "pulumi preview | grep -B 2 -A 6 'Plan for'",
];

/** Runs the commands in one shell, and prints each before it starts, like a prompt. */
async function record(): Promise<RecordedLine[]> {
  const script = 'exec 2>&1; for command; do echo; echo "$ $command"; eval "$command"; done';
  const shell = execa("bash", ["-e", "-o", "pipefail", "-c", script, "bash", ...commands], {
    env: { NO_COLOR: "1", npm_config_loglevel: "silent" },
  });

  const lines: RecordedLine[] = [];
  for await (const text of shell) {
    console.log(text);
    lines.push({ text, seconds: performance.now() / 1000 });
  }
  return lines.slice(1); // without the blank line before the first command
}

if (existsSync(".lab/lab.json")) throw new Error("Delete the lab first: npm run lab -- reset");

const original = readFileSync(stackFile);
process.on("exit", () => writeFileSync(stackFile, original));
process.on("SIGINT", () => process.exit(130));

const title = "A lab starts, and Pulumi previews a Talos upgrade";
writeFileSync("docs/lab.svg", renderTerminal(title, await record()));
