/** Makes docs/lab.svg out of what `npm run lab` and a preview print: `node scripts/picture.ts`. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { formatPlan } from "../rollout/format.ts";

const root = join(import.meta.dirname, "..");
const run = (command: string) =>
  execa("bash", ["-c", command], { cwd: root, all: true, env: { COLUMNS: "80" } });

const stackFile = join(root, "Pulumi.lab.yaml");
const planFile = join(root, "node_modules/.cache/plan.json");
const written = readFileSync(stackFile);
await run("npm run --silent lab -- reset");
const { all: up } = await run("npm run --silent lab");
await run(
  `eval "$(npm run --silent lab -- env)" && pulumi config set phoebe:talosVersion v1.14.8 && PHOEBE_PLAN_FILE="${planFile}" pulumi preview --non-interactive --color=never`,
);
await run("npm run --silent lab -- reset");
writeFileSync(stackFile, written);

const plan = formatPlan(JSON.parse(readFileSync(planFile, "utf8")));
rmSync(planFile);
const shown = [
  "$ npm run lab",
  ...(up.slice(up.indexOf("The stack lab is up.")).split("\n\nTo use")[0]?.split("\n") ?? []),
  "",
  "$ pulumi config set phoebe:talosVersion v1.14.8 && pulumi preview",
  "…",
  ...plan,
];
const escaped = (text: string) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
const lines = shown.map((line, index) => {
  const fill = line.startsWith("$") ? "#7ee787" : "#e6edf3";
  return `<text x="16" y="${30 + index * 19}" fill="${fill}" xml:space="preserve">${escaped(line)}</text>`;
});
const [width, height] = [
  Math.max(...shown.map((line) => line.length)) * 8.2 + 40,
  shown.length * 19 + 32,
];
writeFileSync(
  join(root, "docs/lab.svg"),
  `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" font-family="ui-monospace, Menlo, Consolas, monospace" font-size="13.5">
<title>A lab that was started, and the preview of an upgrade</title>
<rect width="100%" height="100%" rx="8" fill="#0d1117"/>
${lines.join("\n")}
</svg>
`,
);
