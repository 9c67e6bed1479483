/** Checks links within the repository. External URLs are not fetched, because tests run offline. */
import { existsSync, globSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import manifest from "../../../package.json" with { type: "json" };
import { captures, pages, proseOf, read, sourceFiles } from "./pages.ts";

const pagePath = /(?<![\w/])((?:(?:docs|contributing)\/[\w/-]+|CONTRIBUTING)\.md(?:#[\w-]+)?)/g;

/** Returns the anchors that GitHub generates for a page's headings. */
const anchorsOf = (page: string) =>
  captures(proseOf(page), /^#+ (.+)$/gm).map((heading) =>
    heading
      .toLowerCase()
      .replace(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );

function isBroken(target: string): boolean {
  const [file = "", anchor] = target.split("#");
  return !existsSync(file) || (anchor !== undefined && !anchorsOf(file).includes(anchor));
}

/** Returns the targets of inline links and link definitions, relative to the repository. */
function linksOf(page: string): string[] {
  return captures(proseOf(page), /(?:\]\(|^\[.+\]: )(?!https?:)([^)\s]+)/gm).map((target) =>
    target.startsWith("#") ? page + target : join(dirname(page), target),
  );
}

test.each(pages)("%s links to files and headings that exist", (page) => {
  expect(linksOf(page).filter(isBroken)).toEqual([]);
  const labels = captures(proseOf(page), /\w\]\[([\w-]+)\]/g);
  expect(labels.filter((label) => !read(page).includes(`\n[${label}]: `))).toEqual([]);
});

test("the index links to every page", () => {
  const listed = ["docs/README.md", ...linksOf("docs/README.md")];
  expect(globSync("docs/**/*.md").filter((page) => !listed.includes(page))).toEqual([]);
});

test("the package's pages link only to files that the package has", () => {
  // npm adds the README and the license to every package.
  const packaged = [...manifest.files, "README.md", "LICENSE"];
  const isPackaged = (target: string) =>
    packaged.some((entry) => `${target.split("#")[0]}/`.startsWith(`${entry}/`));
  // The README's tour of the code is for those who have the repository.
  const isTour = (page: string, target: string) => page === "README.md" && target.endsWith(".ts");
  const targets = pages
    .filter(isPackaged)
    .flatMap((page) => linksOf(page).filter((target) => !isTour(page, target)));
  expect(targets).toContain("CHANGELOG.md");
  expect(targets.filter((target) => !isPackaged(target))).toEqual([]);
});

test("CONTRIBUTING.md links to every page for contributors", () => {
  const listed = linksOf("CONTRIBUTING.md");
  expect(globSync("contributing/*.md").filter((page) => !listed.includes(page))).toEqual([]);
});

test("messages name pages and headings that exist", () => {
  const targets = sourceFiles.flatMap((file) => captures(read(file), /docLink\(\s*"(.*?)"/g));
  expect(targets.length).toBeGreaterThan(20);
  expect(targets.filter((target) => isBroken(`docs/${target}`))).toEqual([]);
});

test("messages name pages through docLink, which finds them in an installed package", () => {
  const withoutComments = (file: string) => read(file).replace(/^\s*(\/\/|\/?\*).*/gm, "");
  expect(sourceFiles.filter((file) => withoutComments(file).match(pagePath))).toEqual([]);
});

test("comments name pages and headings that exist", () => {
  const files = [...sourceFiles, ...globSync([".github/**/*.yaml", "tests/e2e/**/*.ts"])];
  expect(files.flatMap((file) => captures(read(file), pagePath)).filter(isBroken)).toEqual([]);
});

test("pages name source files that exist", () => {
  const path = /`((?:cli|components|contributing|lib|lab|scripts|tests)\/[\w./-]+)`/g;
  const files = pages.filter((page) => !page.startsWith("lab/"));
  expect(files.flatMap((page) => captures(read(page), path)).filter(isBroken)).toEqual([]);
});

test("the architecture cites tests that exist for each guarantee", () => {
  const guarantees = captures(read("contributing/architecture.md"), /^(\| \d+ \|.*)$/gm);
  expect(guarantees.length).toBeGreaterThanOrEqual(14);
  expect(guarantees.map((row) => row.split(/ ?\| /).slice(1, 3).join(". "))).toEqual(
    captures(read("docs/guarantees.md"), /^(\d+\. \*\*.+?)\.\*\*/gm).map((item) =>
      item.replace("**", ""),
    ),
  );

  for (const guarantee of guarantees) {
    const citations = [...guarantee.matchAll(/\[([^\]]+)\]\(\.\.\/(tests\/\S+?\.test\.ts)\)/g)];
    expect(citations, guarantee).not.toEqual([]);
    for (const [, name, file = ""] of citations)
      expect.soft(read(file).includes(`("${name}"`), `${file} has a test "${name}"`).toBe(true);
  }
});

test("the changelog has the section that the release workflow publishes", () => {
  expect(read("CHANGELOG.md")).toContain(`\n## ${manifest.version}\n`);
});
