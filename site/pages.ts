/** Collects the site's pages from the repository. */
import { cpSync, globSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { basename, extname, join } from "node:path";

const root = join(import.meta.dirname, "..");

/**
 * Replaces the contents of `target` with the documentation. The license and each example's folder
 * also get a page at their own path, so that the same links work on GitHub and on the site.
 */
export function writePages(target: string): void {
  rmSync(target, { recursive: true, force: true });
  for (const path of ["CHANGELOG.md", "docs"])
    cpSync(join(root, path), join(target, path), { recursive: true });
  // The site has no source code, so the README's links to it become paths.
  const readme = readFileSync(join(root, "README.md"), "utf8");
  const linkToCode = /\[`[^`]+`\]\(((?:lib|tests)\/.+?)\)/g;
  writeFileSync(join(target, "README.md"), readme.replace(linkToCode, "`$1`"));

  writeFileSync(join(target, "LICENSE.md"), `# License\n\n${codeBlock(join(root, "LICENSE"))}`);
  for (const folder of globSync("docs/examples/*", { cwd: root }))
    writeFileSync(join(target, `${folder}.md`), examplePage(folder));
}

/** Returns a page that shows every file in an example's folder. */
function examplePage(folder: string): string {
  const sections = globSync("**", { cwd: join(root, folder) })
    .filter((file) => statSync(join(root, folder, file)).isFile())
    .sort()
    .map((file) => `## ${file}\n\n${codeBlock(join(root, folder, file))}`);
  return [
    `# Example: ${basename(folder)}`,
    `Your project has these files in \`node_modules/phoebe/${folder}/\`.`,
    ...sections,
  ].join("\n\n");
}

function codeBlock(file: string): string {
  return `~~~${extname(file).slice(1)}\n${readFileSync(file, "utf8").trimEnd()}\n~~~\n`;
}
