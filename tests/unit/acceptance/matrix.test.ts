import { expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { newestVersions, runsFor } from "../../acceptance/matrix.ts";
import { readSettings } from "../../acceptance/options.ts";
import { defaultSettings } from "../../support/project.ts";

/** As GitHub lists them: by date, so that an older minor version can come first. */
const tags = ["v1.14.10", "v1.15.1", "v1.14.9", "v1.15.0", "v1.15.0-rc.1", "pkg/machinery/v9.0.0"];

test("a prerelease is tested only until a release supersedes it", () => {
  expect(newestVersions(tags)).toEqual(["v1.15.1"]);
  expect(newestVersions([...tags, "v1.16.0-alpha.1", "v1.16.0-alpha.0"])).toEqual([
    "v1.15.1",
    "v1.16.0-alpha.1",
  ]);
});

test("without a list of releases, the workflow fails instead of running nothing", () => {
  expect(() => newestVersions([])).toThrow("empty");
});

test("a patch version is reached from the first release of its minor version", () => {
  expect(runsFor("v1.15.1", tags)).toEqual([{ from: "v1.15.0", to: "v1.15.1", allow: "[]" }]);
});

test("a new minor version creates one cluster, and another is upgraded to it", () => {
  expect(runsFor("v1.15.0", tags).map(({ from }) => from)).toEqual(["v1.15.0", "v1.14.10"]);
});

test("a Talos that phoebe does not know gets a valid stack, with its override", () => {
  const [created] = runsFor("v1.99.0-alpha.1", ["v1.98.0"]);
  const settings = readSettings([`talosVersion=${created?.from}`, `allow=${created?.allow}`]);
  expect(parseCluster({ ...defaultSettings, ...settings })).toMatchObject({
    talosContract: "v1.99",
    allow: ["check/unknown-talos/v1.99"],
  });
});
