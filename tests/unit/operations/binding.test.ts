/** What a preview leaves for its update, and how the update finds it. */

import { readdirSync, statSync, utimesSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { describeProcess, type ProcessInfo } from "../../../lib/clients/pulumi-process.ts";
import { assertSameInputs, readSavedPlan } from "../../../lib/operations/binding.ts";
import {
  previewFolder,
  removeAbandonedPreviews,
  takePreviewFile,
  writePreviewFile,
} from "../../../lib/operations/preview-file.ts";
import { project } from "../../support/project.ts";
import { binding, limits } from "./binding.fixtures.ts";

test("a plan for another stack is refused", () => {
  expect(() => assertSameInputs(binding, { stack: "work", inputs: {} }, "the plan")).toThrow(
    "the plan is for the stack home, not work",
  );
});

const withLimit = (limit: object) =>
  JSON.stringify({ binding: { ...binding, limits: { ...limits, ...limit } } });

test.each([
  "",
  "{}",
  withLimit({ nodes: { c1: "all" } }),
  withLimit({ kubernetes: "all" }),
  withLimit({ bootstraps: "false" }),
])("the saved plan %j permits nothing", (text) => {
  const file = join(project({ "plan.json": text }), "plan.json");
  expect(() => readSavedPlan(file)).toThrow("is not the plan of a successful preview");
});

describe("a preview's file", () => {
  const running = describeProcess(process.pid) as ProcessInfo;
  const content = { binding, warned: ["a warning"] };
  const filesIn = (root: string) =>
    readdirSync(join(root, previewFolder)).filter((name) => name !== ".gitignore");

  test("is private, and is read only once", () => {
    const root = project();
    writePreviewFile(root, running, content);
    expect(statSync(join(root, previewFolder, filesIn(root).join())).mode & 0o777).toBe(0o600);
    expect(takePreviewFile(root, running)).toEqual(content);
    expect(filesIn(root)).toEqual([]);
  });

  test("does not bind a later process with the same PID", () => {
    const root = project();
    writePreviewFile(root, { ...running, startTime: "1" }, content);
    expect(takePreviewFile(root, running)).toBeUndefined();
  });

  test("is deleted once its process has ended, and not before", () => {
    const root = project();
    writePreviewFile(root, { ...running, startTime: "1" }, content);
    writePreviewFile(root, running, content);
    removeAbandonedPreviews(root);
    expect(filesIn(root)).toEqual([expect.stringContaining(`-${running.startTime}.json`)]);
  });

  test("from another container is kept for a week", () => {
    const [recent, old] = ["aaaaaaaaaaaa-7-1.json", "aaaaaaaaaaaa-7-2.json"];
    const root = project({ [join(previewFolder, recent)]: "", [join(previewFolder, old)]: "" });
    utimesSync(join(root, previewFolder, old), 0, 0);
    removeAbandonedPreviews(root);
    expect(filesIn(root)).toEqual([recent]);
  });
});
