/** Checks that rely on the simulator's records and the cluster, not on phoebe's output. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { parseAllDocuments } from "yaml";
import { type Lab, type Machine, root } from "./lab.ts";

const documentsIn = (text: string): Record<string, unknown>[] =>
  parseAllDocuments(text).map((document) => document.toJS());

/** Checks that a control plane node's config has every value that its patches in `folder` set. */
export async function expectPatches(lab: Lab, folder: string, hostname: string): Promise<void> {
  const config = documentsIn(await lab.machineConfig((await lab.machine(hostname)).address));
  const files = globSync(join(root, folder, `{global,controller,nodes/${hostname}}/*.yaml`));
  expect(files).not.toEqual([]);
  for (const file of files) {
    for (const patch of documentsIn(readFileSync(file, "utf8"))) {
      const target = config.find(({ kind, name }) => kind === patch.kind && name === patch.name);
      expect(target, file).toMatchObject(patch);
    }
  }
}

/**
 * Lists the pairs of nodes that were down at the same time.
 *
 * @param rebuildMs - How long a node still counts as down after it has returned.
 */
export function overlappingDowntimes(machines: readonly Machine[], rebuildMs = 0): string[] {
  const downtimes = machines.flatMap(({ name, outages }) =>
    outages.map(({ since, until }) => ({
      name,
      start: Date.parse(since),
      end: until ? Date.parse(until) + rebuildMs : Number.POSITIVE_INFINITY,
    })),
  );
  return downtimes.flatMap((first, index) =>
    downtimes
      .slice(index + 1)
      .filter(
        ({ name, start, end }) => name !== first.name && start < first.end && first.start < end,
      )
      .map((second) => `${first.name} and ${second.name}`),
  );
}

/** Deletes Pulumi's state, and checks that `pulumi up` adopts the cluster without changing it. */
export async function expectAdoptedAfterStateLoss(lab: Lab): Promise<void> {
  const before = await fingerprintCluster(lab);
  await lab.deleteState();
  const { text } = await lab.up();
  expect(await fingerprintCluster(lab), text).toEqual(before);
}

/**
 * Returns a summary of the cluster that changes with any reboot, config change, Helm revision or
 * recreated object.
 */
async function fingerprintCluster(lab: Lab) {
  const machines = await lab.machines();
  const list = (kinds: string, columns: string, ...args: string[]) =>
    lab.kubectl("get", kinds, "--all-namespaces", `--output=custom-columns=${columns}`, ...args);
  const identity = "NAME:.metadata.name,UID:.metadata.uid";
  return {
    boots: machines.map(({ name, bootID }) => `${name} ${bootID}`),
    configs: await Promise.all(machines.map(({ address }) => lab.machineConfig(address))),
    releases: await list(
      "secrets",
      `${identity},VERSION:.metadata.resourceVersion`,
      "--selector=owner=helm",
    ),
    objects: await list("namespaces,services,deployments,daemonsets,configmaps,crds", identity),
  };
}

/** Joins an output's lines. The ending of a run wraps its lines, and lists its facts below a colon. */
export const oneLine = (output: string) => output.replace(/\s+/g, " ").replaceAll(": - ", ": ");
