/**
 * Builds the documentation's site into site/dist/: `npm run site -- [--base /path/] [--serve]`.
 * CONTRIBUTING.md explains its use.
 */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { execa } from "execa";
import { findDeadLinks } from "./links.ts";
import { writePages } from "./pages.ts";

const site = import.meta.dirname;
const { base, serve } = parseArgs({
  options: { base: { type: "string", default: "/" }, serve: { type: "boolean" } },
}).values;

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

/** Runs a program in site/, and exits if the program fails. */
async function run(program: string, ...args: string[]): Promise<void> {
  const options = { cwd: site, preferLocal: true, stdio: "inherit", reject: false } as const;
  const result = await execa(program, args, { ...options, env: { SITE_BASE: base } });
  if (result.failed) fail(`${result.command} failed.`);
}

if (!base.startsWith("/") || !base.endsWith("/")) fail("--base must begin and end with a slash.");

// `npm ls` fails if a package is missing, or has another version than package.json specifies.
if ((await execa("npm", ["ls"], { cwd: site, reject: false })).failed) {
  console.error("Installing VitePress, which takes about half a minute");
  await run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error");
}

writePages(join(site, "pages"));
await run("vitepress", "build");

const deadLinks = findDeadLinks(join(site, "dist"), base);
if (deadLinks.length > 0)
  fail(deadLinks.map(({ page, link }) => `${page} has a dead link: ${link}`).join("\n"));

if (serve) await run("vite", "preview", "--base", base);
else console.error("The site is in site/dist/. To view it, run: npm run site -- --serve");
