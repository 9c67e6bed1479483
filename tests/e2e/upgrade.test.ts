/** Talos, Kubernetes and the schematic change in one `pulumi up`, which is killed repeatedly. */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { overlappingDowntimes } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";
import { killUpAt } from "./processes.ts";
import { TrafficClient } from "./traffic-client.ts";
import { olderKubernetes } from "./versions.ts";

const older = {
  talosVersion: "v1.13.3",
  talosContract: "v1.13",
  kubernetesVersion: olderKubernetes,
};
const newer = { talosVersion: "v1.14.1", kubernetesVersion: "v1.37.3" };

/** Every API server is upgraded, and the manifests are to come. */
const afterKubernetesUpgrade = /updating Namespace kept/;

/**
 * The output at which each run is killed: while talosctl installs Talos, after the first API server,
 * and during the manifests. The simulation kills runs at all other points.
 */
const killPoints = [/installing Talos/, /apiServer.image on up-c2/, afterKubernetesUpgrade];

const manifestsPatch = "patches/controller/manifests.yaml";

/** Returns a patch with inline manifests, which a Kubernetes upgrade applies again. */
function inlineNamespaces(...names: string[]): string {
  const inlineManifests = names.map((name) => ({
    name,
    contents: JSON.stringify({ apiVersion: "v1", kind: "Namespace", metadata: { name } }),
  }));
  return JSON.stringify({ cluster: { inlineManifests } });
}

const gatesPatch = "patches/controller/gates.yaml";

/** Returns a patch that gives the API server these feature gates. */
const apiServerGates = (gates: string) =>
  JSON.stringify({ cluster: { apiServer: { extraArgs: { "feature-gates": gates } } } });

/** A pod that never starts, with the label and the container of an API server. */
const apiServerLookalike = [
  { apiVersion: "v1", kind: "Namespace", metadata: { name: "tenant" } },
  { apiVersion: "v1", kind: "ServiceAccount", metadata: { name: "app", namespace: "tenant" } },
  {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name: "lookalike", namespace: "tenant", labels: { "k8s-app": "kube-apiserver" } },
    spec: {
      serviceAccountName: "app",
      schedulingGates: [{ name: "never" }],
      containers: [
        {
          name: "kube-apiserver",
          image: `tenant.invalid/kube-apiserver:${newer.kubernetesVersion}`,
        },
      ],
    },
  },
];

const nodeOfPod = (lab: Lab) =>
  lab.kubectl("get", "pods", "--namespace=default", "--output=jsonpath={.items[*].spec.nodeName}");

test("an upgrade resumes after each kill, and loses no acknowledged write", async () => {
  const settings = {
    endpoint: "https://10.121.0.8:6443",
    nodes: nodes("up", "10.121.0", { controlPlane: 3, workers: 1 }),
    ...older,
  };
  const lab = await Lab.start("upgrade", settings, { files: virtualIpPatch("10.121.0.8") });
  lab.write(manifestsPatch, inlineNamespaces("kept", "removed"));
  lab.write(gatesPatch, apiServerGates("AllAlpha=false,RelaxedServiceNameValidation=false"));
  await step("brings up the older versions", () => lab.upWithoutCheck());
  await lab.writeCredentials();

  const phase = () => lab.kubectl("get", "namespace/removed", "--output=jsonpath={.status.phase}");
  await step("the preview says that a removed inline manifest's objects stay", async () => {
    await expect.poll(phase, { timeout: 60_000 }).toBe("Active");
    lab.write(manifestsPatch, inlineNamespaces("kept"));
    expect(await lab.preview()).toMatch(/inlineManifests.*and deletes none/);
    await lab.upWithoutCheck();
  });

  await step("the only worker runs a pod that tolerates the control plane", async () => {
    const isWorker = { key: "kubernetes.io/hostname", operator: "In", values: ["up-w1"] };
    const preferred = [{ weight: 100, preference: { matchExpressions: [isWorker] } }];
    await lab.apply(
      workload("Deployment", "movable", {
        tolerations: [{ key: "node-role.kubernetes.io/control-plane", operator: "Exists" }],
        affinity: { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: preferred } },
      }),
    );
    await expect.poll(() => nodeOfPod(lab), { timeout: 60_000 }).toBe("up-w1");
  });

  await step("a tenant creates a pod that looks like an API server", () =>
    lab.apply(...apiServerLookalike),
  );

  const client = new TrafficClient(lab.read("kubeconfig.lab"));
  await client.start();
  onTestFinished(async () => void (await client.stop()));

  lab.write(
    "schematic.yaml",
    "customization: { systemExtensions: { officialExtensions: [siderolabs/iscsi-tools] } }\n",
  );
  // The newer API server does not start with RelaxedServiceNameValidation turned off.
  lab.write(gatesPatch, apiServerGates("AllAlpha=false"));
  await lab.configure(newer);
  await step("the preview names the manifests that the upgrade applies again", async () => {
    const preview = await lab.preview();
    expect(preview).toContain(
      `Kubernetes ${olderKubernetes.slice(1)} → 1.37.3: API servers one by one`,
    );
    expect(preview).toMatch(/up-c1 +config: .*feature-gates.*Kubernetes 1\.36\.\d+ → /s);
    expect(preview).toMatch(/re-applies.*: kept$/im);
  });
  for (const pattern of killPoints) {
    await step(`killed at ${pattern}`, () => killUpAt(lab, pattern));
    if (pattern !== afterKubernetesUpgrade) continue;
    await step("the tenant's pod has not chosen the API server's image", async () => {
      const config = await lab.machineConfig((await lab.machine("up-c3")).address);
      expect(config).toContain(`registry.k8s.io/kube-apiserver:${newer.kubernetesVersion}`);
    });
  }
  await step("the last run finishes it", () => lab.up());
  expect(await phase(), "the objects of a removed inline manifest are kept").toBe("Active");

  expect(await nodeOfPod(lab), "the only worker's pod was evicted").toMatch(/^up-c\d$/);

  const machines = await lab.machines();
  expect(machines.map(({ talosVersion }) => talosVersion)).toEqual(
    machines.map(() => newer.talosVersion),
  );
  // After a kill during its installation, a node reboots to show whether that had finished.
  const onceOrTwice = expect.toBeOneOf([1, 2]);
  expect(
    machines.map(({ outages }) => outages.length),
    "how often each node was down",
  ).toEqual([onceOrTwice, 1, 1, 1]);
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

  expect(await client.stop(), "lost writes").toEqual([]);
  expect(client.acknowledged.length).toBeGreaterThan(100);
  console.log(
    `${client.acknowledged.length} writes, max read gap ${client.longestReadGapMs.toFixed()} ms`,
  );
});
