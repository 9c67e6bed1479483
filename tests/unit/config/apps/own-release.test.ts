/** A later folder of `phoebe:apps` that changes the release of an earlier one. */
import { expect, test } from "vitest";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { project } from "../../../support/project.ts";

const release = `chart: c\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n`;
const digest = `sha256:${"a".repeat(64)}`;

function readWith(own: Record<string, string>) {
  const root = project({
    "shared/web/app/release.yaml": `${release}cni: true\ndigest: ${digest}\n`,
    "shared/web/app/values.yaml": "operator: { replicas: 1, debug: true }\nlist: [a]\nkept: 1\n",
    "shared/web/other/release.yaml": release,
    ...Object.fromEntries(Object.entries(own).map(([name, text]) => [`own/web/app/${name}`, text])),
  });
  const { releases, warnings } = readApps(root, ["shared", "own"]);
  expect([releases.map(({ name }) => name), warnings]).toEqual([["app", "other"], []]);
  return releases[0];
}

test.each([
  ["alone", {}],
  ["beside a copy of release.yaml", { "release.yaml": release }],
])("values.yaml %s is merged over the shared values", (_, files) => {
  const values = "operator: { replicas: 2 }\nlist: [b]\nremoved: null\n";
  expect(readWith({ ...files, "values.yaml": values })).toMatchObject({
    cni: true,
    digest,
    values: { operator: { replicas: 2, debug: true }, list: ["b"], kept: 1, removed: null },
  });
});

test("one stack can pause a shared release", () => {
  expect(readWith({ "release.yaml": "paused: true" })).toMatchObject({
    paused: true,
    version: "1.0.0",
    values: { kept: 1 },
  });
});

test("another version does not get the shared digest", () => {
  expect(readWith({ "release.yaml": "version: 1.0.1" })?.digest).toBeUndefined();
});

test.each([
  ["pasued: true", /own\/web\/app\/release.yaml.*pasued/s],
  ["paused: true\nlifecycle: bootstrap", /paused.*only for lifecycle: managed/s],
])("%j is refused", (text, error) => {
  expect(() => readWith({ "release.yaml": text })).toThrow(error);
});
