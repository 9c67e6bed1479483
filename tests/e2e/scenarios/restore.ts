/** `phoebe backup` and `phoebe restore`, with real etcd snapshots. */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect } from "vitest";
import { verifySnapshot } from "../../../lib/operations/restore/snapshot-file.ts";
import { type Lab, step } from "../lab.ts";
import { waitForOutput } from "../processes.ts";

/** Needs the nodes of the stack `homelab`, with its patches in `stack/`, and the node `worker`. */
export async function restoreAfterQuorumLoss(lab: Lab): Promise<void> {
  await lab.kubectl("create", "secret", "generic", "kept", "--from-literal=answer=42");
  const volume = {
    apiVersion: "v1",
    kind: "PersistentVolume",
    metadata: { name: "photos" },
    spec: {
      capacity: { storage: "1Gi" },
      accessModes: ["ReadWriteOnce"],
      hostPath: { path: "/var/photos" },
    },
  };
  lab.write("volume.json", JSON.stringify(volume));
  await lab.kubectl("create", "--filename", lab.path("volume.json"));

  const snapshot = await step("a backup works with one node off", async () => {
    await lab.power("ryzen", "off");
    return (await lab.run("phoebe", "backup")).trim();
  });
  const restore = () => lab.spawn("phoebe", ["restore", snapshot, "--yes"]);

  await step("a cluster with quorum is refused", async () => {
    expect((await restore()).all).toContain("has quorum");
    await lab.kubectl("create", "configmap", "later");
  });

  await step("after two disks are lost, restore refuses to erase a local volume", async () => {
    // Each restore first watches for a tenth of this time whether quorum returns.
    await lab.configure({ nodeTimeout: 180 });
    for (const name of ["ryzen", "intel"]) await lab.power(name, "wipe");
    const photo = join(lab.folder, "machines/m1/ephemeral/photos/1.jpg");
    mkdirSync(dirname(photo));
    writeFileSync(photo, "a photo");
    expect((await restore()).all).toMatch(/Nothing was erased.*m1.*\/var\/photos/s);
    rmSync(photo);
  });

  await step("the surviving node's etcd data was saved, and is usable", async () => {
    const folder = join(lab.folder, "backups");
    const rescued = readdirSync(folder).find((name) => name.endsWith("rescued-m1.db"));
    expect((await verifySnapshot(join(folder, `${rescued}`))).members).toHaveLength(3);
  });

  await step("the restore is killed after etcd has started, and resumes", async () => {
    const { bootID } = await lab.machine("worker");
    const killed = restore();
    await waitForOutput(killed, /waiting for (the Kubernetes API|.* to be healthy)/);
    killed.kill("SIGKILL");
    expect((await killed).all).toMatch(/m1.*\n +erases \/dev\/\w+ \(EPHEMERAL\)\n/);

    await lab.configure({ nodeTimeout: 600 });
    const { exitCode, all } = await restore();
    expect(exitCode, all).toBe(0);
    expect((await lab.machine("worker")).bootID).not.toBe(bootID);
  });

  await step("the data is back, and pulumi up changes no node", async () => {
    const answer = await lab.kubectl("get", "secret", "kept", "--output=jsonpath={.data.answer}");
    expect(atob(answer)).toBe("42");
    expect(await lab.kubectl("get", "configmaps", "--output=name")).not.toContain("later");
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(4).fill("Ready"));

    const before = await lab.machines();
    await lab.run("pulumi", "up", "--refresh", "--run-program", "--yes", "--skip-preview");
    expect(await lab.machines()).toEqual(before);
    await lab.expectEmptyPreview();
  });

  await step("the records are back with their Nodes, and an edit needs no consent", async () => {
    for (const hostname of ["ryzen", "worker"])
      expect(await lab.recordOf(hostname)).toMatchObject({ generation: "1" });
    lab.write("stack/worker/sysctl.yaml", "machine: { sysctls: { vm.swappiness: '10' } }");
    await lab.upWithoutCheck();
    expect(await lab.machineConfig((await lab.machine("worker")).address)).toContain("swappiness");
  });
}
