/** When a rehearsal needs a change, and how it ends after an error. The lab is replaced here. */
import { expect, test, vi } from "vitest";
import { isRunning, type MachineStatus, machinesOf } from "../../../lab/control.ts";
import { assertChangedSince } from "../../../lab/rehearsal/checkout.ts";
import { formatReport } from "../../../lab/rehearsal/report.ts";
import { readRevisions } from "../../../lab/rehearsal/revision.ts";
import { type DataSource, runRehearsal } from "../../../lab/rehearsal/run.ts";
import { withWorkspace } from "../../../lab/rehearsal/workspace.ts";
import { UserError } from "../../../lib/util/errors.ts";

vi.mock("../../../lab/control.ts");
vi.mock("../../../lab/rehearsal/checkout.ts");
vi.mock("../../../lab/rehearsal/revision.ts");
vi.mock("../../../lab/rehearsal/workspace.ts");

test.each<[DataSource, string]>([
  [{ type: "none" }, "nothing differs"],
  [{ type: "file", path: "backup.db" }, "it goes on"],
])("on a clean checkout, with the data %j, %s", async (data, message) => {
  vi.mocked(withWorkspace).mockImplementation((work) => work());
  vi.mocked(assertChangedSince).mockRejectedValue(new UserError("nothing differs"));
  vi.mocked(readRevisions).mockRejectedValue(new UserError("it goes on"));
  const { signal } = new AbortController();
  const options = { stack: "home", qualifiedName: "home", from: "HEAD", data, signal };
  expect((await runRehearsal(options)).outcome).toMatchObject({ message });
});

const simulates = "the lab simulates Talos v1.15.0 with v1.14";
const unsupported = `${simulates}, and it has no call /a/B`;

test.each<[string, Partial<MachineStatus>, string, RegExp]>([
  [`c1: ${simulates}, …`, { unsupported }, "not-rehearsed", /^c1: .*\nNot rehearsed: .*a.B$/],
  // talosctl did without the call, and the change failed for a reason of its own.
  ["c1 failed", { unsupported }, "failure", /^Warning: .*a.B\n.*s: c1 failed$/s],
  ["c1 failed", { ignored: ["InventedConfig"] }, "failure", /^Warning: .*InventedC.*: c1 failed$/s],
  ["c1 failed", {}, "failure", /^The rehearsal failed after \d+ s: c1 failed$/],
])("the error %j while a machine reports %j ends as %s", async (error, machine, type, text) => {
  vi.mocked(withWorkspace).mockImplementation((work) => work());
  vi.mocked(assertChangedSince).mockRejectedValue(new UserError(error));
  vi.mocked(isRunning).mockResolvedValue(true);
  vi.mocked(machinesOf).mockResolvedValue([machine as MachineStatus]);
  const { signal } = new AbortController();
  const data = { type: "none" } as const;
  const report = await runRehearsal({ stack: "a", qualifiedName: "a", from: "HEAD", data, signal });
  expect(report.outcome.type).toBe(type);
  expect(formatReport(report)).toMatch(text);
});
