/** Someone has run `helm upgrade`, and the files have further changes. */
import { expect, test } from "vitest";
import { observeApps } from "../../../lib/releases/observe.ts";
import { byProvider, declaredRelease, fakeClients, revision } from "./fixtures.ts";

test.each([
  ["the edit and another value", { values: { mode: "urgent", size: 2 } }, []],
  ["the edit and a new chart", { version: "2.1.0", values: { mode: "urgent" } }, []],
  ["only a new chart", { version: "2.1.0", values: { mode: "old", log: true } }, ["manual-edit"]],
  ["a part of the edit", { values: { mode: "urgent", log: true } }, ["manual-edit"]],
  ["a third value", { values: { mode: "new" } }, ["manual-edit"]],
])("files with %s give these refusals", async (_, declared, checks) => {
  const { api } = fakeClients([
    revision(1, "superseded", { ...byProvider, config: { mode: "old", log: true } }),
    revision(2, "deployed", { config: { mode: "urgent" } }),
  ]);
  const releases = [declaredRelease({ version: "2.0.0", ...declared })];
  const scope = { allow: [], allowedForRun: [], isUnfinished: false, confirmed: [] };
  const { refusals } = await observeApps(api, { releases, manifests: [] }, scope);
  expect(refusals.map(({ check }) => check)).toEqual(checks);
});
