/** How `phoebe up` and `phoebe preview` print a plan. */
import { expect, test, vi } from "vitest";
import type { FrontEnd } from "../../../cli/up/front-end.ts";
import { showPreview } from "../../../cli/up/preview.ts";
import { EngineReport } from "../../../cli/up/report.ts";
import { followPulumi } from "../../../cli/up/run.ts";
import { readShownPlan } from "../../../lib/operations/front-end.ts";

vi.mock("../../../cli/up/run.ts");
vi.mock("../../../lib/operations/front-end.ts");

const verdict = "2 nodes reboot.";

test.each([
  ["a short plan ends with its warning", 3, "Warning: mind this."],
  ["a long plan ends with its verdict", 30, verdict],
])("%s", async (_, length, lastLine) => {
  const report = new EngineReport();
  vi.mocked(followPulumi).mockResolvedValue({ outcome: "succeeded", exitCode: 0, report });
  const text = verdict + "\n+ a line".repeat(length);
  const plan = { text, verdict: [verdict], releases: [], hasReadCluster: true };
  vi.mocked(readShownPlan).mockReturnValue(plan);
  const print = vi.fn();
  await showPreview({ screen: { print } } as unknown as FrontEnd, ["Warning: mind this."]);
  expect(print.mock.lastCall?.[0].at(-1)).toBe(lastLine);
});

test("a program without a cluster is an error that says what to add", async () => {
  const report = new EngineReport();
  vi.mocked(followPulumi).mockResolvedValue({ outcome: "succeeded", exitCode: 0, report });
  vi.mocked(readShownPlan).mockReturnValue(undefined);
  await expect(showPreview({} as FrontEnd)).rejects.toThrow(/no TalosCluster.*new TalosCluster/s);
});
