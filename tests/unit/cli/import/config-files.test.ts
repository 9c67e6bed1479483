import { writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { expect, test } from "vitest";
import { readConfigFiles } from "../../../../cli/import/config-files.ts";
import { project } from "../../../support/project.ts";

const config = "version: v1alpha1\nmachine:\n  type: worker\n";
const folderWith = (files: Record<string, string>) =>
  join(project({ "out/c1.yaml": config, ...files }), "out");

test("a config's extension may have any letter case, and backups are left out", () => {
  const folder = folderWith({ "out/w1.YAML": config, "out/w1.yaml.bak": config, "out/a": "" });
  const { configs } = readConfigFiles([folder]);
  expect(configs.map(({ source }) => basename(source))).toEqual(["c1.yaml", "w1.YAML"]);
});

test.each(["w1.yaml.txt", "w1", "w1.json"])("a config called %s is refused", (name) => {
  expect(() => readConfigFiles([folderWith({ [`out/${name}`]: config })])).toThrow(
    `${name}: is not read. Rename it to w1.yaml`,
  );
});

test.each(["\ufeff", ""])("a config in UTF-16 is refused: %#", (mark) => {
  const folder = folderWith({});
  writeFileSync(join(folder, "w1.yaml"), mark + config, "utf16le");
  expect(() => readConfigFiles([folder])).toThrow(/w1\.yaml.*as UTF-8/s);
});

test("an empty file and a config in a subfolder are reported", () => {
  const { notes } = readConfigFiles([folderWith({ "out/w1.yaml": "", "out/a/w2.yaml": config })]);
  expect(notes.map(({ path }) => basename(path))).toEqual(["assumed", "w1.yaml", "w2.yaml"]);
});
