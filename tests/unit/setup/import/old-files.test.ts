import { join } from "node:path";
import { expect, test } from "vitest";
import { Repository } from "../../../../lib/config/apps/flux/repository.ts";
import {
  countLostComments,
  findOldFiles,
  listReusableFiles,
} from "../../../../lib/setup/import/old-files.ts";
import { git, project } from "../../../support/project.ts";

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

test.each([
  ["", ["topf.yaml", "all/", "node/"]],
  ["patchesDir: shared", ["topf.yaml", "shared/worker/"]],
])("names TOPF's patch folders if its file says %j", (text, expected) => {
  const files = { "all/a.yaml": "", "node/c1/a.yaml": "", "shared/worker/a.yaml": "" };
  const root = project({ "topf.yaml": text, ...files });
  expect(findOldFiles(root, "home", ["patches", "schematic.yaml"])).toEqual(expected);
});

test("counts the comments of old files that were not copied, except those for programs", () => {
  const files = new Map([
    ["talconfig.yaml", "# renovate: depName=talos\n# Lost.\nurl: a#b # Lost too."],
    ["patches/a.yaml", "# Copied."],
    ["apps/a.yaml", "# Still read by Flux."],
  ]);
  const counts = countLostComments(["talconfig.yaml", "patches/"], files, ["a: b # Copied."]);
  expect([...counts]).toEqual([["talconfig.yaml", 2]]);
});

test.each(["Home.lan", `\${CLUSTER_NAME}`])("finds the files of a cluster named %s", (name) => {
  const repository = project({
    "phoebe/package.json": "{}",
    "talos/talconfig.yaml": `clusterName: ${name}\npatches: ["@../shared/a.sops.yaml"]`,
    "talos/talenv.sops.yaml": "",
    "shared/a.sops.yaml": "",
  });
  git(repository, "init");
  expect(findOldFiles(join(repository, "phoebe"), "home", [])).toEqual([
    "../talos/talconfig.yaml",
    "../talos/talenv.sops.yaml",
    "../shared/a.sops.yaml",
  ]);
});

test("does not offer the patches of another cluster for reuse", () => {
  const root = project({ "staging/talconfig.yaml": "", "staging/patches/a.yaml": "" });
  const offered = [...listReusableFiles(new Repository(root), "home", []).keys()];
  expect(offered).toContain("patches/global/time.yaml");
  expect(offered.join()).not.toContain("staging");
});

test.each([
  ["[import] As another version has worded it.", false],
  ["Flannel", true],
])("a stack's patch with the comment %j is offered for reuse: %s", (comment, isOffered) => {
  const path = "stacks/home/patches/global/a.yaml";
  const root = project({ [path]: `# ${comment}\nmachine: {}` });
  expect(listReusableFiles(new Repository(root), "home", []).has(path)).toBe(isOffered);
});
