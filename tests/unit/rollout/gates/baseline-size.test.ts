import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import { writeBaseline } from "../../../../lib/rollout/gates/baseline/write.ts";
import { baselineFormat, emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { fromStored } from "../../../../lib/util/stored.ts";
import { sha256 } from "../../../../lib/util/strings.ts";

const digests = (side: string, length: number) =>
  Array.from({ length }, (_, index) => sha256(`${side}${index}`, "base64").slice(0, 12));

/** Stores an edit of many values, of which one differs between the nodes. */
async function store(nodes: number, values: number) {
  const [replaced, set] = [digests("old", values), digests("new", values)];
  const changes = digests("node", nodes).map((hostname) => ({
    hostname,
    kind: "config" as const,
    replaced,
    set: [hostname, ...set],
  }));
  const baseline = { ...emptyBaseline(0), changes };
  let text = "";
  const request = async (_: string, { body }: { body: { data: Record<string, string> } }) => {
    text = body.data["baseline.json"] ?? "";
  };
  await writeBaseline({ request } as unknown as KubernetesClient, undefined, baseline);
  return { baseline, text };
}

const read = (text: string) =>
  fromStored(baselineFormat, text, { name: "The baseline", ifDamaged: "" });

test("3,000 values on 100 nodes fit into the ConfigMap, and are read back whole", async () => {
  const { baseline, text } = await store(100, 3000);
  expect(text.length).toBeLessThan(200_000);
  expect(JSON.stringify(read(text).changes)).toBe(JSON.stringify(baseline.changes));
});

test("compressed changes that are damaged do not count as none", async () => {
  const { text } = await store(10, 1000);
  expect(() => read(text.replace(/.{40}"}$/, '"}'))).toThrow("is damaged: changes is missing");
});

test("an edit that cannot be recorded is refused with its cause", async () => {
  await expect(store(1, 50_000)).rejects.toThrow("no longer fits into the ConfigMap");
});
