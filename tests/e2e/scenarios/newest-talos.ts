/** What differs on Talos 1.15: its CAs, how it runs etcd, and what a reader may see. */
import { KeyObject } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { parse, stringify } from "yaml";
import { simulatedTalos } from "../../../lab/tools.ts";
import { createCa, pemOf } from "../../support/certificates.ts";
import { overlappingDowntimes } from "../assertions.ts";
import { type Lab, step } from "../lab.ts";

export const newestTalos = `${simulatedTalos}.0`;

/**
 * Gives a cluster that is yet to be created the Talos CA of talosctl 1.15, which its stand-in does not
 * generate: ECDSA P-384, whose signatures are random.
 */
export async function useEcdsaTalosCa(lab: Lab): Promise<void> {
  const ca = await createCa("O=talos", undefined, 384);
  const key = KeyObject.from(ca.privateKey).export({ format: "pem", type: "sec1" });
  const bundle = parse(lab.read("talsecret.lab.yaml"));
  bundle.certs.os = { crt: btoa(pemOf(ca)), key: btoa(String(key)) };
  writeFileSync(join(lab.folder, "talsecret.lab.yaml"), stringify(bundle));
}

/** Needs Talos 1.15, and credentials. `writePatch` adds a patch for these control plane nodes. */
export function editEtcdFlags(
  lab: Lab,
  hostnames: readonly string[],
  writePatch: (text: string) => void,
): Promise<void> {
  return step(
    "an edit of etcd's flags restarts one member at a time, and reboots nothing",
    async () => {
      const members = () => Promise.all(hostnames.map((hostname) => lab.machine(hostname)));
      const before = await members();
      writePatch("cluster: { etcd: { extraArgs: { max-snapshots: '7' } } }");
      await lab.upWithoutCheck();

      const after = await members();
      expect(after.map(({ bootID }) => bootID)).toEqual(before.map(({ bootID }) => bootID));
      const restarts = after.map((machine, index) => ({
        ...machine,
        outages: machine.outages.slice(before[index]?.outages.length),
      }));
      expect(restarts.map(({ outages }) => outages.length)).toEqual(hostnames.map(() => 1));
      expect(overlappingDowntimes(restarts)).toEqual([]);
      for (const { address } of after)
        expect(await lab.talosctl(address, "get", "etcdservicespec", "-oyaml")).toContain(
          "--max-snapshots=7",
        );
    },
  );
}

/** Needs one node with Talos 1.14, and credentials. */
export async function upgradeAndRestore(lab: Lab, hostname: string): Promise<void> {
  await step("the node is upgraded to Talos 1.15", async () => {
    await lab.configure({ talosVersion: newestTalos });
    await lab.upWithoutCheck();
    expect(await lab.machine(hostname)).toMatchObject({ talosVersion: newestTalos, upgrades: 1 });
  });

  await step("a snapshot is restored after that upgrade", async () => {
    await lab.kubectl("create", "configmap", "kept");
    const snapshot = (await lab.run("phoebe", "backup")).trim();
    await lab.kubectl("create", "configmap", "later");
    await lab.run("phoebe", "restore", snapshot, "--replace", "--yes");
    const names = await lab.kubectl("get", "configmaps", "--output=name");
    expect([names.includes("kept"), names.includes("later")], names).toEqual([true, false]);
  });
}
