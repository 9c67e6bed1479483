/** The rows of a Kubernetes upgrade, from the lines that talosctl prints. */
import { expect, test } from "vitest";
import { followComponents } from "../../../../lib/rollout/actions/follow-components.ts";
import { formatRows } from "../../../../lib/rollout/progress/rows.ts";
import {
  applyEvent,
  initialProgress,
  type RunProgress,
} from "../../../../lib/rollout/progress/state.ts";

function rowsAfter(lines: readonly string[]): string {
  let run: RunProgress = {
    id: "run",
    command: "phoebe up",
    operator: "ada",
    startedAt: 0,
    nodes: [{ hostname: "c1", ...initialProgress("pending") }],
    cluster: { ...initialProgress("pending"), activity: { phase: "upgrading", since: 0 } },
  };
  const follow = followComponents([{ hostname: "c1", address: "192.0.2.1" }], (component) => {
    run = applyEvent(run, { type: "component", component, at: 0 });
  });
  for (const line of lines) {
    follow(line);
    run = applyEvent(run, { type: "logged", line, at: 0 });
  }
  return formatRows(run, 0).join("\n");
}

const scheduler = 'updating "kube-scheduler" to version "1.37.4"';
const start = '> "192.0.2.1": starting update';

test.each([
  [[scheduler, start], /c1 +upgrading +kube-scheduler/],
  [['updating kube-proxy to version "1.37.4"', start], /c1 +upgrading +kube-proxy/],
  [[scheduler, '> "198.51.100.1": starting update'], /cluster +upgrading .*: kube-scheduler/],
  [[scheduler, start, "updating manifests"], /kube-scheduler done\n.*: manifests/],
])("%j is shown as a row, and not as it was printed", (lines, row) => {
  expect(rowsAfter(lines)).toMatch(row);
  expect(rowsAfter(lines)).not.toContain(lines.at(-1));
});
