/** Talos, Kubernetes and the schematic change in one `pulumi up`, which is killed again and again. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Client } from "./client.ts";
import { killUpAt, Lab, nodes, overlappingDowntimes, step, virtualIpPatch } from "./lab.ts";

const older = { talosVersion: "v1.13.3", talosContract: "v1.13", kubernetesVersion: "v1.36.3" };
const newer = { talosVersion: "v1.14.1", kubernetesVersion: "v1.37.3" };

/**
 * What the run says when it is killed. A node may have rebooted by the time that the next run looks at it, so no moment
 * waits for one that an earlier run has begun with.
 */
const moments = [
  /taking a snapshot/,
  /draining up-c1/,
  /installing Talos/,
  /draining up-c2/,
  /up-c2 .* to come back/,
  /up-c3 .* (to be healthy|went from)/,
  /updating manifest|kube-apiserver/,
  /changing .*kubelet/,
  /installing Talos .* on up-w1/,
];

test("three control plane nodes and a worker", async () => {
  const set = {
    endpoint: "https://10.121.0.8:6443",
    nodes: nodes("up", "10.121.0", 3, 1),
    ...older,
  };
  const lab = await Lab.start("upgrade", set, { files: virtualIpPatch("10.121.0.8") });
  await step("a cluster on the older versions", () => lab.up());
  await lab.writeCredentials();
  const client = new Client(lab.read("kubeconfig.lab"));
  await client.begin();
  onTestFinished(async () => void (await client.end()));

  lab.write(
    "schematic.yaml",
    "customization: { systemExtensions: { officialExtensions: [siderolabs/iscsi-tools] } }\n",
  );
  await lab.configure(newer);
  for (const moment of moments) {
    await step(`killed at ${moment}`, () => killUpAt(lab, moment));
  }
  await step("the last run finishes it", () => lab.up());
  await lab.expectNoChanges();

  const machines = await lab.machines();
  expect(machines.map(({ talosVersion }) => talosVersion)).toEqual(
    machines.map(() => newer.talosVersion),
  );
  // One that was killed between the installation and the reboot is installed again.
  expect(
    machines.map(({ absences }) => absences.length),
    "no node was away twice",
  ).toEqual([1, 1, 1, 1]);
  expect(overlappingDowntimes(machines)).toEqual([]);
  expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready", "Ready"]);
  const versions = await lab.kubectl(
    "get",
    "nodes",
    "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}",
  );
  expect(versions.split(" ")).toEqual(machines.map(() => newer.kubernetesVersion));
  expect(JSON.parse(await lab.kubectl("get", "--raw=/version"))).toMatchObject({
    gitVersion: newer.kubernetesVersion,
  });
  expect(
    readdirSync(join(lab.folder, "backups")).filter((name) =>
      name.includes("before-talos-v1.14.1"),
    ),
  ).not.toEqual([]);

  expect(await client.end(), "confirmed writes that are lost").toEqual([]);
  expect(client.confirmed.length).toBeGreaterThan(100);
  console.log(
    `${client.confirmed.length} writes; the longest time without a read was ${Math.round(client.longestGap)} ms`,
  );
});
