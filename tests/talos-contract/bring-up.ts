/** The clauses that lead from empty machines to a cluster of c1 and w1. */
import { expect } from "vitest";
import { authenticatedRequests, expectFailures, maintenanceRequests } from "./requests.ts";
import { type Clauses, serviceOf, serviceProblemsOf, until } from "./subject.ts";

const components = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
const having = (fields: object) => expect.arrayContaining([expect.objectContaining(fields)]);

/** Needs machines in maintenance mode. */
export const bringUp: Clauses = {
  async "a machine that is off answers nothing"(subject) {
    const { talos, c3 } = subject;
    await subject.power(c3, "off");
    await until(subject, () => talos.probe(c3.address), "unreachable");
    expect(await talos.apiServerState(c3.address)).toBe("unknown");
    const { bootstrap, ...others } = authenticatedRequests(subject, c3);
    await expectFailures(others, "unavailable");
    await expectFailures(maintenanceRequests(subject, c3), "unavailable");
    // A refused connection proves that etcd was not started. A timeout does not.
    await expectFailures({ bootstrap }, "unavailable", "rejected");
    await subject.power(c3, "on");
  },

  async "a machine in maintenance mode is not trusted"(subject) {
    const { talos, c1 } = subject;
    await until(subject, () => talos.probe(c1.address), "untrusted");
    expect(await talos.apiServerState(c1.address)).toBe("unknown");
    await expectFailures(authenticatedRequests(subject, c1), "untrusted");
  },

  async "a machine in maintenance mode describes itself"({ talos, c1 }) {
    const { address, installDisk, talosVersion } = c1;
    expect(await talos.maintenanceStage(address)).toBe("maintenance");
    expect(await talos.existingInstallation(address)).toBeUndefined();
    expect(await talos.blockDevices(address, "maintenance")).toEqual(
      having({ dev_path: installDisk }),
    );
    expect(await talos.diskContents(address, "maintenance")).not.toEqual(
      having({ parent: installDisk }),
    );
    const facts = await talos.machineFacts(address);
    expect(facts).toMatchObject({ platform: "metal", secureBoot: false, talosVersion });
    await expect.soft(talos.links(address, "maintenance")).resolves.toEqual(facts.links);
    const link = facts.links.find(({ type, linkState }) => type === "ether" && linkState);
    expect
      .soft((await talos.hardwareIds(address, "maintenance")).macs)
      .toContain(link?.hardwareAddr);
  },

  async "an invalid first config leaves the machine in maintenance mode"({
    talos,
    c1,
    configWith,
  }) {
    const invalid = configWith(c1, { machine: { invalid: true } });
    const apply = () => talos.applyConfig(c1.address, invalid, { mode: "maintenance" });
    await expectFailures({ apply }, "rejected");
    expect(await talos.maintenanceStage(c1.address)).toBe("maintenance");
  },

  async "the first config installs Talos"(subject) {
    const { talos, c1, w1 } = subject;
    for (const node of [c1, w1]) {
      const { address, machineConfig, talosVersion, schematicId } = node;
      const ids = await talos.hardwareIds(address, "maintenance");
      await talos.applyConfig(address, machineConfig, { mode: "maintenance" });
      await until(subject, () => serviceOf(subject, node, "kubelet"), { healthy: true });
      await until(subject, () => talos.probe(address), "trusted");
      expect(await talos.pendingInstallation(address)).toBeUndefined();
      expect(await talos.hostname(address)).toBe(node.hostname);
      expect(await talos.hardwareIds(address, "configured")).toEqual(ids);
      expect(await talos.systemState(address)).toMatchObject({ talosVersion, schematicId });
    }
  },

  async "a configured node refuses requests without credentials"(subject) {
    const { maintenanceStage, ...others } = maintenanceRequests(subject, subject.c1);
    await expectFailures({ maintenanceStage }, "untrusted");
    // talosctl may only see the closed connection (recorded in configured-asked-insecure.txt).
    await expectFailures(others, "untrusted", "unavailable");
  },

  async "a configured node describes its hardware"({ talos, c1: { address, installDisk } }) {
    expect(await talos.platform(address)).toBe("metal");
    expect((await talos.kernelBoot(address)).commandLine).toContain("talos.platform=metal");
    expect(await talos.usesSecureBoot(address)).toBe(false);
    expect(await talos.addresses(address, "configured")).toContainEqual(
      expect.stringContaining(`${address}/`),
    );
    expect(await talos.links(address, "configured")).toEqual(having({ type: "ether" }));
    expect(Object.values(await talos.disks(address)).join()).toContain(installDisk);
    expect(await talos.systemDisk(address)).toMatchObject({ dev_path: installDisk });
    const partitions = await talos.partitions(address);
    expect(partitions).toEqual(having({ label: "STATE" }));
    expect(partitions).toEqual(having({ label: "EPHEMERAL", mountPath: "/var" }));
  },

  async "only a control plane node forwards requests"({ talos, c1, c2, w1 }) {
    expect(await talos.hostname(w1.address, c1.address)).toBe(w1.hostname);
    const throughWorker = () => talos.hostname(c1.address, w1.address);
    await expectFailures({ throughWorker }, "unavailable");
    await expectFailures(
      { toMaintenance: () => talos.hostname(c2.address, c1.address) },
      "untrusted",
    );
  },

  async "etcd and the control plane's pods wait for the bootstrap"(subject) {
    const { talos, c1 } = subject;
    const { address } = c1;
    await until(subject, () => serviceOf(subject, c1, "etcd"), { state: "Preparing" });
    await until(subject, () => serviceProblemsOf(subject, c1), "etcd not running");
    expect(await talos.machineStatus(address)).toMatchObject({ stage: "booting" });
    expect(await talos.hasEtcdData(address)).toBe(false);
    expect.soft(await talos.hasKubeletCertificate(address)).toBe(false);
    expect.soft(await talos.staticPods(address)).toEqual([]);
    expect.soft(await talos.controlPlaneContainers(address)).toEqual([]);
    expect.soft(await talos.sandboxImage(address)).toBeUndefined();
    expect(await talos.apiServerState(address)).toBe("down");
    expect(await talos.componentFailures(address, c1.role)).toEqual([]);
    const { etcdMembers, copyEtcdDatabase } = authenticatedRequests(subject, c1);
    await expectFailures({ etcdMembers, copyEtcdDatabase }, "unavailable");
  },

  async "a worker has no etcd"(subject) {
    const { bootstrap, etcdMembers, etcdStatus } = authenticatedRequests(subject, subject.w1);
    await expectFailures({ bootstrap, etcdMembers, etcdStatus }, "unavailable", "unsupported");
    expect(await serviceOf(subject, subject.w1, "etcd")).toBeUndefined();
  },

  async "the bootstrap starts etcd, once"(subject) {
    const { talos, c1 } = subject;
    const { address, hostname } = c1;
    await talos.bootstrap(address);
    await until(subject, () => talos.etcdMembers(address), [{ hostname, address, learner: false }]);
    expect(await talos.hasEtcdData(address)).toBe(true);
    // "rejected" would tell the caller that etcd has not been started.
    await expectFailures({ again: () => talos.bootstrap(address) }, "unavailable");
  },

  async "the control plane starts, and the worker joins"(subject) {
    const { talos, c1, w1 } = subject;
    const { address } = c1;
    const pods = components.map((name) => ({ namespace: "kube-system", name }));
    const containers = components.map((name) => ({
      name,
      pod: `kube-system/${name}-${c1.hostname}`,
    }));
    const running = { stage: "running" };
    await until(subject, () => talos.staticPods(address), pods);
    await until(subject, () => talos.controlPlaneContainers(address), containers);
    await until(subject, () => talos.apiServerState(address), "running");
    await until(subject, () => talos.hasKubeletCertificate(w1.address), true);
    for (const node of [c1, w1])
      await until(subject, () => talos.machineStatus(node.address), running);
    await until(subject, () => talos.componentErrors(address, c1.role), []);
    await until(subject, () => talos.discoveredControlPlane(w1.address), [
      { hostname: c1.hostname },
    ]);
    expect(await talos.sandboxImage(address)).toMatch(/^registry.k8s.io\/pause:/);
    expect(await talos.staticPods(w1.address)).toEqual([]);
  },

  async "a node lists and measures its files"({ talos, c1: { address } }) {
    expect(await talos.listFiles(address, "/var/lib/etcd")).toMatchObject([
      { name: "member", type: "directory" },
    ]);
    expect(await talos.diskUsage(address, "/var/lib/etcd")).toBeGreaterThan(0);
    expect(await talos.listFiles(address, "/var/lib/missing")).toBeUndefined();
    await expectFailures(
      { usage: () => talos.diskUsage(address, "/var/lib/missing") },
      "unavailable",
    );
  },

  async "new images in a config give the node new static pods and manifests"(subject) {
    const { talos, c1, eventually } = subject;
    const [from, to] = subject.versions.kubernetes;
    const versionsOfPods = async () =>
      new Map((await talos.staticPods(c1.address)).map(({ name, versions }) => [name, versions]));
    const before = await versionsOfPods();
    const config = [...components, "kube-proxy"].reduce(
      (text, name) => text.replaceAll(`${name}:${from}`, `${name}:${to}`),
      (await talos.configs(c1.address)).active,
    );
    await talos.applyConfig(c1.address, config, { mode: "no-reboot" });
    await eventually(async () => {
      const after = await versionsOfPods();
      for (const name of components) {
        expect(after.has(name)).toBe(true);
        expect(after.get(name)).not.toEqual(before.get(name));
      }
      expect(JSON.stringify(await talos.manifests(c1.address))).not.toContain(`kube-proxy:${from}`);
    });
  },
};
