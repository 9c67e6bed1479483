import { globSync, readFileSync } from "node:fs";
import { expect, it } from "vitest";
import manifest from "../../package.json" with { type: "json" };

const pages = ["README.md", "CHANGELOG.md", "lab/README.md", ...globSync("docs/**/*.md")];
const code = globSync("{config,components,rollout,clients,rollout,commands}/**/*.ts");
const read = (file: string) => readFileSync(file, "utf8");
const anchors = (page: string) =>
  [...read(page).matchAll(/^#+ (.+)$/gm)].map(([, title = ""]) =>
    title
      .toLowerCase()
      .replace(/[^\w -]/g, "")
      .replaceAll(" ", "-"),
  );

it("names pages and sections that exist", () => {
  const links = [
    ...code.flatMap((file) =>
      [...read(file).matchAll(/(docs\/[\w-]+\.md)(?:#([\w-]+))?/g)].map(([, page, anchor]) => [
        file,
        page,
        anchor,
      ]),
    ),
    ...pages.flatMap((file) =>
      [...read(file).matchAll(/\]\((?!https?:)([^)#]*)(?:#([\w-]+))?\)/g)].map(
        ([, page, anchor]) => [
          file,
          page ? new URL(page, `file:///${file}`).pathname.slice(1) : file,
          anchor,
        ],
      ),
    ),
  ];
  expect(links.length).toBeGreaterThan(20);
  const broken = links.filter(([, page = "", anchor]) => {
    if (anchor) return !anchors(page).includes(anchor);
    return globSync(page).length === 0;
  });
  expect(broken).toEqual([]);
});

it("names commands that exist", () => {
  const named = pages.flatMap((file) =>
    [...read(file).matchAll(/npm run (?:--silent )?([\w:-]+)/g)].map(([, name = ""]) => name),
  );
  expect(named.filter((name) => !(name in manifest.scripts))).toEqual([]);
});

it("says what each version brings", () => {
  expect(read("CHANGELOG.md")).toContain(`\n## ${manifest.version}\n`);
});

it.each([
  [/pulumi\s+stack\s+rm\b[^`]*/g, "--preserve-config"],
  [/talosctl -n \S+ reset\b.*/g, "--system-labels-to-wipe"],
])("recommends %s only with %s, because the default deletes more", (command, flag) => {
  const uses = pages.flatMap((file) => read(file).match(command) ?? []);
  expect(uses).not.toEqual([]);
  for (const use of uses) expect(use).toContain(flag);
});
