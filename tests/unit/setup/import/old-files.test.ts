import { join } from "node:path";
import { expect, test } from "vitest";
import { findOldFiles } from "../../../../lib/setup/import/old-files.ts";
import { git, project } from "../../../project.ts";

const talconfig = (name: string) => `clusterName: ${name}\npatches: ["@./extra/a.yaml"]\n`;

test("names talhelper's files in the project, and every folder of its patches", () => {
  const root = project({
    "talconfig.yaml": talconfig("$NAME"),
    "talenv.sops.yaml": "",
    "patches/global/a.yaml": "",
    "extra/a.yaml": "",
    "schematic.yaml": "",
  });
  expect(findOldFiles(root, "home", [])).toEqual([
    "talconfig.yaml",
    "patches/",
    "schematic.yaml",
    "talenv.sops.yaml",
    "extra/",
  ]);
});

test("elsewhere in the repository, names only the files of this cluster", () => {
  const repository = project({
    "phoebe/package.json": "{}",
    "home/talconfig.yaml": talconfig("home"),
    "home/patches/a.yaml": "",
    "work/talconfig.yaml": talconfig("work"),
  });
  git(repository, "init");
  expect(findOldFiles(join(repository, "phoebe"), "home", [])).toEqual([
    "../home/talconfig.yaml",
    "../home/patches/",
  ]);
});

test("does not name what another stack reads", () => {
  const root = project({ "patches/work/global/a.yaml": "", "schematic.yaml": "" });
  expect(findOldFiles(root, "home", ["patches/work"])).toEqual(["schematic.yaml"]);
});
