/** The clauses about etcd's members, its quorum, and resets. */
import { expect } from "vitest";
import type { NodeSpec } from "../../lib/rollout/model/declared.ts";
import { authenticatedRequests, expectFailures } from "./requests.ts";
import {
  type Clauses,
  rebootBy,
  type Subject,
  serviceOf,
  serviceProblemsOf,
  until,
} from "./subject.ts";

/** Waits until c1 lists exactly these nodes as voting members. */
function untilMembersAre(subject: Subject, nodes: NodeSpec[]) {
  const read = async () =>
    (await subject.talos.etcdMembers(subject.c1.address)).toSorted((a, b) =>
      a.address.localeCompare(b.address),
    );
  return until(
    subject,
    read,
    nodes.map(({ hostname, address }) => ({ hostname, address, learner: false })),
  );
}

async function reset(
  { talos }: Subject,
  { address }: NodeSpec,
  labels: string[],
  how: { graceful: boolean },
) {
  const partitions = (await talos.partitions(address)).filter(({ label }) =>
    labels.includes(label),
  );
  await talos.reset(address, { partitions, ...how });
}

/** Needs a cluster of c1 and w1. */
export const etcd: Clauses = {
  async "further control plane nodes join etcd, and agree on a leader"(subject) {
    const { talos, c1, c2, c3, eventually } = subject;
    for (const { address, machineConfig } of [c2, c3])
      await talos.applyConfig(address, machineConfig, { mode: "maintenance" });
    await untilMembersAre(subject, [c1, c2, c3]);
    await eventually(async () => {
      const members = await talos.etcdMembers(c2.address);
      const statuses = await Promise.all(
        members.map(({ address }) => talos.etcdStatus(address, c3.address)),
      );
      const leaderId = statuses[0]?.leaderId;
      expect(leaderId).toMatch(/^[0-9a-f]{16}$/);
      const storageVersion = expect.stringMatching(/^3\.\d+\.0$/);
      expect(statuses).toEqual(
        members.map(({ id }) => ({ memberId: id, leaderId, errors: "", storageVersion })),
      );
    });
    await eventually(() => talos.disarmEtcdAlarms(c1.address));
  },

  async "a user's key of META can be written and read"({ talos, c1, c2, eventually }) {
    const value = 'contract {"bootIds":{"w1":"0"}}';
    await talos.writeMeta(c1.address, 0x0d, value);
    await eventually(async () => expect(await talos.metaValue(c1.address, 0x0d)).toBe(value));
    expect(await talos.metaValue(c2.address, 0x0d)).toBeUndefined();
  },

  async "a member that is off stays listed, and fails direct and forwarded requests"(subject) {
    const { talos, c1, c2, c3 } = subject;
    await subject.power(c3, "off");
    await until(subject, () => talos.probe(c3.address), "unreachable");
    await untilMembersAre(subject, [c1, c2, c3]);
    const requests = {
      systemState: () => talos.systemState(c3.address),
      machineStatus: () => talos.machineStatus(c3.address, c1.address),
      etcdStatus: () => talos.etcdStatus(c3.address, c1.address),
    };
    await expectFailures(requests, "unavailable");
  },

  async "etcd refuses to remove an unknown member, or one that its quorum needs"(subject) {
    const { talos, c1, c2, c3, eventually } = subject;
    const status = await eventually(() => talos.etcdStatus(c2.address));
    const unknown = authenticatedRequests(subject, c1).removeEtcdMember;
    const needed = () => talos.removeEtcdMember(c1.address, status.memberId);
    await expectFailures({ unknown, needed }, "unavailable");
    await untilMembersAre(subject, [c1, c2, c3]);
  },

  // Recorded in etcd-status-no-quorum.txt, etcd-members-no-quorum.txt and service-etcd-failing.txt.
  async "without quorum, a member reports its own status, but no list of members"(subject) {
    const { talos, c1, c2 } = subject;
    await subject.power(c2, "off");
    const status = { leaderId: undefined, errors: "etcdserver: no leader" };
    await until(subject, () => talos.etcdStatus(c1.address), status);
    await until(subject, () => serviceOf(subject, c1, "etcd"), { state: "Running", failing: true });
    await until(subject, () => serviceProblemsOf(subject, c1), "etcd not healthy");
    await expectFailures({ members: () => talos.etcdMembers(c1.address) }, "unavailable");
  },

  // Talos's ControlPlaneStaticPodController.
  async "a node lists no control plane pods while its etcd is unhealthy"(subject) {
    await until(subject, () => subject.talos.staticPods(subject.c1.address), []);
  },

  // Talos's EtcdSnapshot does not require a leader.
  async "without quorum, a member's data can be saved"({ talos, c1, folder }) {
    await talos.snapshotEtcd(c1.address, `${folder}/snapshot.db`);
    await talos.copyEtcdDatabase(c1.address, `${folder}/copy.db`);
  },

  // Talos's reset sequence fails at LeaveEtcd, and a failed sequence reboots the machine.
  async "without quorum, a graceful reset is accepted, but only reboots"(subject) {
    const { talos, c1 } = subject;
    await rebootBy(subject, c1, () =>
      reset(subject, c1, ["STATE", "EPHEMERAL"], { graceful: true }),
    );
    expect(await talos.hasEtcdData(c1.address)).toBe(true);
  },

  async "with quorum, a member that is off can be removed"(subject) {
    const { talos, c1, c2, c3, eventually } = subject;
    await subject.power(c2, "on");
    // etcd refuses until its members have been connected for five seconds.
    await eventually(async () => {
      const lost = (await talos.etcdMembers(c1.address)).find(
        ({ address }) => address === c3.address,
      );
      if (lost) await talos.removeEtcdMember(c1.address, lost.id);
    });
    await untilMembersAre(subject, [c1, c2]);
  },

  async "a graceful reset leaves etcd, and keeps Talos on the disk"(subject) {
    const { talos, c1, c2 } = subject;
    await until(subject, () => serviceOf(subject, c2, "etcd"), { healthy: true });
    await reset(subject, c2, ["STATE", "EPHEMERAL"], { graceful: true });
    await until(subject, () => talos.maintenanceStage(c2.address), "maintenance");
    await untilMembersAre(subject, [c1]);
    const installation = {
      talosVersion: c2.talosVersion,
      disk: c2.installDisk.replace("/dev/", ""),
      bootable: true,
      dataPartition: undefined,
    };
    await until(subject, () => talos.existingInstallation(c2.address), installation);
  },

  async "a reset of EPHEMERAL keeps the config, and loses the data and images"(subject) {
    const { talos, c1 } = subject;
    const { pullImage } = authenticatedRequests(subject, c1);
    await pullImage();
    await rebootBy(subject, c1, () => reset(subject, c1, ["EPHEMERAL"], { graceful: false }));
    await until(subject, () => serviceOf(subject, c1, "etcd"), { state: "Preparing" });
    expect(await talos.hasEtcdData(c1.address)).toBe(false);
    expect.soft(await talos.hasKubeletCertificate(c1.address)).toBe(false);
    await subject.withoutRegistry(c1, () => expectFailures({ pullImage }, "unavailable"));
  },

  async "a snapshot of three members is restored as a cluster of one"(subject) {
    const { talos, c1, folder } = subject;
    await talos.bootstrap(c1.address, { path: `${folder}/snapshot.db`, hasChecksum: true });
    await untilMembersAre(subject, [c1]);
  },

  async "a reset of STATE keeps the data"(subject) {
    const { talos, c1 } = subject;
    await reset(subject, c1, ["STATE"], { graceful: false });
    await until(subject, () => talos.existingInstallation(c1.address), {
      dataPartition: expect.any(String),
    });
  },
};
