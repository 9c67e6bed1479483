/**
 * The user's program creates the machines and passes them to the cluster in `dependsOn`. phoebe
 * manages only the nodes, and the user installs the CNI. The cluster has the newest Talos.
 */
import { expect, onTestFinished, test, vi } from "vitest";
import { workload } from "./fixtures.ts";
import { Lab, type LabNode, nodes, root, step } from "./lab.ts";
import { editEtcdFlags, newestTalos, useEcdsaTalosCa } from "./scenarios/newest-talos.ts";
import { keepToPreview } from "./scenarios/prompt.ts";

/** A Pulumi program in which powering on a lab machine stands in for creating a VM. */
const program = (lab: Lab) => `import { local } from "@pulumi/command";
import { loadStack, TalosCluster } from "${root}/components/index.ts";

const stack = await loadStack();
const machines = stack.nodes.map(({ hostname }) => {
  const create = \`node lab/main.ts fault \${hostname} on --dir ${lab.folder}\`;
  return new local.Command(\`machine-\${hostname}\`, { create }, { protect: true });
});
const cluster = new TalosCluster("cluster", { stack }, { dependsOn: machines });
// This fails if it runs too early: the snapshot is the last thing that the cluster creates.
new local.Command("after", { create: "ls ${lab.folder}/backups/*" }, { dependsOn: cluster });

export const { kubeconfig, talosconfig } = cluster;
`;

test("a cluster waits for the machines that the same program creates", async () => {
  const allNodes = nodes("vm", "10.153.0", { controlPlane: 1, workers: 1 });
  const lab = await Lab.start("machine-resources", {
    endpoint: "https://10.153.0.11:6443",
    allowSchedulingOnControlPlanes: true,
    nodes: allNodes.slice(0, 1),
    apps: [],
    talosVersion: newestTalos,
  });
  await useEcdsaTalosCa(lab);
  lab.write("index.ts", program(lab));
  vi.stubEnv("LAB_PROGRAM", lab.path("index.ts"));
  onTestFinished(() => void vi.unstubAllEnvs());
  await lab.power("vm-c1", "off");

  const upWithPreview = () => lab.run("pulumi", "up", "--yes", "--color=never");

  await step("a preview shows the machine and the installation", async () => {
    const preview = await lab.preview();
    expect(preview).toContain("machine-vm-c1 create");
    expect(preview).toContain("it installs Talos and erases /dev/sda on vm-c1");
    expect(await lab.machine("vm-c1")).toMatchObject({ stage: "off" });
  });

  await step("one up, with its preview, creates the machine and then the cluster", async () => {
    expect(await upWithPreview()).toContain("will be Ready once you install a CNI");
    await lab.expectEmptyPreview();
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ "vm-c1": "NotReady" });
  });

  const expectStatuses = (statuses: object) =>
    expect.poll(() => lab.nodeStatuses(), { timeout: 60_000 }).toEqual(statuses);

  await step("the node becomes Ready once the user installs a CNI", async () => {
    const daemonSet = workload("DaemonSet", "network", {
      hostNetwork: true,
      tolerations: [{ operator: "Exists" }],
      volumes: [{ name: "cni", hostPath: { path: "/etc/cni/net.d" } }],
    });
    await lab.apply({ ...daemonSet, metadata: { name: "network", namespace: "kube-system" } });
    await expectStatuses({ "vm-c1": "Ready" });
  });

  await editEtcdFlags(lab, ["vm-c1"], (text) => lab.write("patches/controller/etcd.yaml", text));

  await step("status works with os:reader", async () => {
    const talosconfig = `${lab.folder}/reader`;
    await lab.run("phoebe", "talosconfig", "--role=os:reader", "--out", talosconfig);
    const kubeconfig = `--kubeconfig=${lab.folder}/kubeconfig.lab`;
    const status = await lab.expectHealthy(`--talosconfig=${talosconfig}`, kubeconfig);
    expect(status).toMatch(/run the declared versions.*Not compared.*machine configs/s);
  });

  await step("a refused edit is reported once, and deletes nothing", async () => {
    const subnets = "cluster: { network: { serviceSubnets: [10.200.0.0/16] } }\n";
    lab.write("patches/global/subnets.yaml", subnets);
    const output = await lab.expectUpFails();
    const diagnostics = output.slice(output.indexOf("\nDiagnostics:"));
    expect(diagnostics.match(/Refused/g), output).toHaveLength(1);
    expect(output).not.toMatch(/deleted|\.(ts|mjs):\d+/);
    lab.remove("patches/global/subnets.yaml");
    expect(await lab.run("pulumi", "stack", "output")).toContain("kubeconfig");
  });

  await step("a new node gets a machine", async () => {
    await lab.configure({ nodes: allNodes });
    await lab.power("vm-w1", "off");
    expect(await upWithPreview()).toMatch(/vm-w1 +not read; at most: new: installs Talos/);
    await expectStatuses({ "vm-c1": "Ready", "vm-w1": "Ready" });
  });

  await keepToPreview(lab, allNodes[1] as LabNode);

  await step("removing a node does not delete its protected machine", async () => {
    await lab.configure({ nodes: allNodes.slice(0, 1) });
    expect(await lab.expectUpFails()).toMatch(
      /vm-w1.* cannot be deleted\s+because it is protected/,
    );
  });
});
