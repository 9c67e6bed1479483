/** Text that a tenant or a kubelet writes is quoted, but never becomes a line or a CI command. */
import { expect, test } from "vitest";
import { filterText } from "../../../lib/util/redact.ts";
import {
  previewText,
  recordAsOtherRun,
  rewriteApi,
  rewriteNode,
  smallCluster,
} from "../support/helpers.ts";

const forged = "x ##[error]a\n::error::b\r\n  ::error::c\u2028Run: a\rRun: b\nRun: forged";

function expectOnlyQuoted(text: string): void {
  const printed = filterText(text);
  expect(printed).toContain("Run: forged");
  expect(printed).not.toMatch(/^\s*(Run: |::|\\u003a)|##\[/m);
}

test("a Node's condition is quoted in the preview and in the stop", async () => {
  const sim = await smallCluster({ workers: 2 });
  const conditions = [{ type: "Ready", status: "False", message: forged }];
  rewriteNode("w1", (node) => ({ ...node, status: { ...node.status, conditions } }));
  sim.stack.talosVersion = "v1.14.2";
  expectOnlyQuoted(await previewText(sim));
  expectOnlyQuoted((await sim.up()).error);
});

test("JSON in a node's record is quoted in the stop", async () => {
  const sim = await smallCluster();
  const hardware = { disks: { serial: forged }, resources: [] };
  const healthBefore = { bootId: "earlier", configId: "", faults: [], hardware };
  const change = JSON.stringify({ kind: "config", healthBefore });
  recordAsOtherRun(sim, "w1", { unverified: change });
  expectOnlyQuoted((await sim.up()).error);
});

test("a pod's status is quoted in a halt", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.workloads.add("Deployment", "app", { on: ["w2"] });
  const conditions = [{ type: "Ready", status: "False", message: forged }];
  let isFailing = false;
  sim.after("applyConfig c1", () => {
    isFailing = true;
  });
  rewriteApi(/^\/api\/v1\/pods/, ({ items }) => ({
    items: items.map((pod: { metadata: { namespace: string } }) =>
      isFailing && pod.metadata.namespace === "apps"
        ? { ...pod, status: { phase: "Running", conditions } }
        : pod,
    ),
  }));
  sim.stack.patch("kubelet");
  expectOnlyQuoted((await sim.up()).error);
});

test("a storage system's message is quoted in the stop", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  rewriteApi(/cephclusters/, (answer) => {
    answer.items[0].status.ceph.details = { PG_DEGRADED: { message: forged } };
    return answer;
  });
  sim.stack.talosVersion = "v1.14.2";
  expectOnlyQuoted((await sim.up()).error);
});

test("a key of a worker's own config is quoted in the preview", async () => {
  const sim = await smallCluster();
  sim.drift("w1", { machine: { sysctls: { [forged]: "1" } } });
  expectOnlyQuoted(await previewText(sim));
});
