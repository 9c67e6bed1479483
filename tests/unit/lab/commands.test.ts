import type { EngineEvent } from "@pulumi/pulumi/automation/index.js";
import { expect, test } from "vitest";
import { summarizeEvents } from "../../../lab/engine.ts";
import { machineNameOf } from "../../../lab/folder.ts";
import { BringUpProgress } from "../../../lab/progress.ts";
import { formatFailure } from "../../../lab/up.ts";
import { project, stackFile } from "../../project.ts";

test("lab fault finds a machine by its hostname in the running stack", () => {
  // The stack file declares c1 at 10.0.0.11 and w1 at 10.0.0.21.
  const machines = [
    { name: "old", address: "10.0.0.11" },
    { name: "c1", address: "10.0.0.21" },
    { name: "undeclared", address: "10.0.0.31" },
  ];
  const folder = project({
    "lab.json": JSON.stringify({ stack: "home", machines }),
    "Pulumi.home.yaml": stackFile(),
  });
  expect(["c1", "w1", "undeclared"].map((name) => machineNameOf(folder, name))).toEqual([
    "old",
    "c1",
    "undeclared",
  ]);
  expect(() => machineNameOf(folder, "c2")).toThrow("did you mean c1");
});

const urn = (type: string, name: string) => `urn:pulumi:lab::phoebe::${type}::${name}`;

function finished(type: string, name: string, { op = "create", parent = "" } = {}) {
  const state = { type, parent, custom: !type.startsWith("phoebe:") };
  return {
    resOutputsEvent: { metadata: { op, type, urn: urn(type, name), new: state } },
  } as EngineEvent;
}

const diagnostic = (fields: object) => ({ diagnosticEvent: fields }) as EngineEvent;

test("progress counts each node and release once, and no component", () => {
  // The total is 5: one node, one release, and three tasks that every cluster has.
  const progress = new BringUpProgress(["c1"], 1);
  const parent = urn("phoebe:index:HelmRelease", "cilium");
  const events = [
    finished("phoebe:index:Bootstrap", "bootstrap"),
    finished("command:local:Command", "c1-apply", { op: "same" }),
    finished("kubernetes:helm.sh/v3:Release", "cilium", { parent }),
    finished("kubernetes:core/v1:ConfigMap", "follow-up", { parent }),
    diagnostic({
      urn: urn("command:local:Command", "ready"),
      ephemeral: true,
      message: "waiting\n",
    }),
  ];
  expect(events.flatMap((event) => progress.record(event) ?? [])).toEqual([
    "[1/5] node c1: unchanged",
    "[2/5] release cilium: done",
  ]);
  expect(progress.status()).toBe("[2/5] ready: waiting");
});

test("a run's summary has its errors, without Pulumi's boilerplate", () => {
  const summary = summarizeEvents([
    diagnostic({ severity: "error", message: "c3 is unreachable\n" }),
    diagnostic({ severity: "error", message: "update failed\n" }),
  ]);
  expect(summary).toMatchObject({ errors: ["c3 is unreachable"] });
});

test("a run's result has what the program printed, but not the steps' output", () => {
  const { printed } = summarizeEvents([
    diagnostic({ severity: "info", urn: "c1-apply", message: "draining c1\n" }),
    diagnostic({ severity: "info", urn: "", ephemeral: true, message: "1 of 2\n" }),
    diagnostic({ severity: "info", urn: "", ephemeral: false, message: "  c1  failed\n" }),
  ]);
  expect(printed).toEqual(["  c1  failed"]);
});

test.each([
  [[], true],
  [["talos"], false],
])("a failed lab with the stand-ins %j names --stand-ins: %s", (standIns, isNamed) => {
  const result = { errors: ["failed"], printed: [], logFile: "pulumi.log" };
  expect(formatFailure(".lab", result, standIns).includes("up --stand-ins")).toBe(isNamed);
});
