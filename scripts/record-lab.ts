/**
 * Records a halt and its revert as the README's animation: `node scripts/record-lab.ts`. It needs
 * tmux, and a shell that points at a new lab. It prints each whole screen. The animation has only
 * the plan and the ending of each run, unedited.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { execa } from "execa";
import { renderTerminal } from "./terminal-svg.ts";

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

const tmux = (...args: string[]) => execa("tmux", ["-L", "phoebe-recording", ...args]);
const setFault = (kind: string) => execa("node", ["lab/main.ts", "fault", "lab-k-ctrl-01", kind]);

/** Runs a command in a 100-column terminal. Returns it, and the output that the patterns match. */
async function record(command: string, ...excerpts: RegExp[]): Promise<string[]> {
  const script = `${command}; tmux wait-for -S done; read line`;
  await tmux("new-session", "-d", "-x", "100", "-y", "60", script);
  await tmux("wait-for", "done");
  const { stdout } = await tmux("capture-pane", "-p", "-J", "-S", "-");
  await tmux("kill-session");
  const screen = stdout.replace(/ +$/gm, "").trimEnd();
  console.log(`$ ${command}\n${screen}`);
  const shown = excerpts.flatMap((pattern) => {
    const [text] = pattern.exec(screen) ?? [];
    if (!text) throw new Error(`The output of ${command} does not match ${pattern}`);
    return [...text.replace(/^ {4}/gm, "").split("\n"), ""];
  });
  return [`$ ${command}`, ...shown];
}

if (!process.env.KUBECONFIG?.includes(".lab"))
  throw new Error('Start a lab first: npm run lab && eval "$(npm run --silent lab -- env)"');

const original = readFileSync(stackFile);
process.on("exit", () => writeFileSync(stackFile, original));
process.on("SIGINT", () => process.exit(130));

// The next Talos breaks a workload on the first node.
await execa("kubectl", ["apply", "--filename", "-"], { input: driver });
await execa("kubectl", ["rollout", "status", "daemonset/driver"]);
await execa("pulumi", ["config", "set", "phoebe:nodeTimeout", "60"]);
await setFault("driver-fails");

const plan = /^ +\d+ nodes? reboots?\..*(\n {4}(?!warning).+)+/m;
const ending = /^ +Summary: .*?(?=\n +Log: )/ms;
const halt = [
  ...(await record("pulumi config set phoebe:talosVersion v1.14.8")),
  ...(await record("pulumi up --yes", plan, ending)),
];
// A fault does not depend on the version.
await setFault("clear");
const revert = [
  ...(await record("pulumi config set phoebe:talosVersion v1.14.7")),
  ...(await record("PHOEBE_ALLOW=downgrade/v1.14.8 pulumi up --yes", ending)),
];

const title = "A Talos upgrade breaks a workload, halts after one node, and is reverted";
const lines = [...halt, ...revert].map((text, index) => ({ text, seconds: index * 0.06 }));
writeFileSync("docs/lab.svg", renderTerminal(title, lines));
