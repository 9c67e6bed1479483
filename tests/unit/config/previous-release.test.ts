/** Files that follow the reference of the previous release have to load in this one. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { fluxFileSchema, releaseSchema } from "../../../lib/config/apps/schemas.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { readAllowVariable } from "../../../lib/config/overrides.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { project } from "../../support/project.ts";

interface Reference {
  readonly overridesForOneRun: string[];
  readonly stackFiles: { config: Record<string, unknown> }[];
  readonly releaseFiles: object[];
  readonly fluxFiles: object[];
}

const reference: Reference = parse(
  readFileSync(new URL("../../formats/previous-release.yaml", import.meta.url), "utf8"),
);

test.each(reference.overridesForOneRun)("PHOEBE_ALLOW still accepts %s", (name) => {
  expect(readAllowVariable({ PHOEBE_ALLOW: name })).toEqual([name]);
});

test.each(reference.stackFiles)("stack file %# still loads, with its overrides", (content) => {
  const root = project({ "Pulumi.old.yaml": stringify(content) });
  const { allow } = parseCluster(readStackFile(root, "Pulumi.old.yaml"));
  expect(allow).toEqual(content.config["phoebe:allow"] ?? []);
});

test.each(reference.releaseFiles)("release.yaml %# still loads", (content) => {
  expect(releaseSchema.parse(content)).toMatchObject(content);
});

test.each(reference.fluxFiles)("flux.yaml %# still loads", (content) => {
  expect(fluxFileSchema.parse(content)).toMatchObject(content);
});
