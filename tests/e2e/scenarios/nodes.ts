/** Removing nodes. Only `phoebe remove-node` wipes a node, never a Pulumi deletion. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { exitCodes } from "../../../cli/exit-codes.ts";
import { cordonLabel } from "../../../lib/rollout/model/node-state.ts";
import { type Lab, type LabNode, step } from "../lab.ts";

const ready = (...names: string[]) => Object.fromEntries(names.map((name) => [name, "Ready"]));
const removeNode = (lab: Lab, ...args: string[]) =>
  lab.spawn("phoebe", ["remove-node", "--yes", ...args]);

/** Needs the `declared` nodes of the stack `homelab`, and the node `worker`. */
export async function removeWorker(lab: Lab, declared: readonly LabNode[]): Promise<void> {
  const record = `configmap/${await lab.recordNameOf("worker")}`;
  const inKubeSystem = (...args: string[]) => lab.spawn("kubectl", ["-nkube-system", ...args]);

  await step("a kubelet can write neither its record nor the mark of a cordon", async () => {
    const asKubelet = async (...args: string[]) =>
      (await inKubeSystem(...args, "--as=system:node:worker", "--as-group=system:nodes")).all;
    expect(await asKubelet("annotate", "node/worker", "a=b")).toContain("annotated");
    const path = `/api/v1/namespaces/kube-system/${record.replace("/", "s/")}`;
    lab.write("record.json", await lab.kubectl("get", `--raw=${path}`));
    for (const args of [
      ["replace", `--raw=${path}`, `--filename=${lab.path("record.json")}`],
      ["delete", `--raw=${path}`],
      ["create", "configmap", "phoebe-node-other"],
      ["label", "node/worker", `${cordonLabel}=true`],
    ])
      expect(await asKubelet(...args), args[0]).toMatch(/forbidden/i);
  });

  await step("a node that is no longer declared keeps running", async () => {
    await lab.configure({ nodes: declared, nodeTimeout: 180 });
    await lab.upWithoutCheck();
    expect(await lab.nodeStatuses()).toMatchObject(ready("worker"));
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      exitCodes.different,
      expect.stringContaining("worker is in the cluster and not declared"),
    ]);
  });

  await step("remove-node --reset wipes it, but not a declared node", async () => {
    expect((await removeNode(lab, "intel", "--reset")).all).toContain("intel is declared");
    expect((await removeNode(lab, "worker", "--lost")).all).toContain("is not lost");
    const photos = join(lab.folder, "machines/worker/ephemeral/mnt/my photos");
    mkdirSync(photos);
    writeFileSync(join(photos, "1.jpg"), Buffer.alloc(5e6));
    const name = "worker:/var/mnt/my photos";
    const dryRun = await removeNode(lab, "worker", "--reset", "--dry-run");
    expect(dryRun.all).toMatch(/^Cluster.*\(EPHEMERAL\)\n.*lost:\n {2}\S+ photos \(5 MB\)$/s);
    expect((await removeNode(lab, "worker", "--reset")).all).toContain(`--erase-data '${name}'`);

    const { exitCode, all } = await removeNode(lab, "worker", "--reset", "--erase-data", name);
    expect(exitCode, all).toBe(0);
    expect(await lab.nodeStatuses()).toEqual(ready("ryzen", "intel", "m1"));
    expect(await lab.machine("worker")).toMatchObject({ stage: "maintenance" });
  });

  await step("Kubernetes deletes the record of the deleted Node", () =>
    expect
      .poll(async () => (await inKubeSystem("get", record)).all, { timeout: 60_000 })
      .toContain("NotFound"),
  );
}
