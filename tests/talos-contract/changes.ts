/** The clauses about a running node's config and image. */
import { expect } from "vitest";
import { stringify } from "yaml";
import type { ApplyOptions } from "../../lib/clients/talos/api.ts";
import { busyBoxImage } from "../../lib/rollout/model/test-image.ts";
import { authenticatedRequests, expectFailures } from "./requests.ts";
import {
  type Clauses,
  installerFor,
  rebootBy,
  type Subject,
  serviceOf,
  serviceProblemsOf,
  until,
} from "./subject.ts";

const live = { mode: "no-reboot" } as const;

/** Applies the worker's declared config, with a patch of `machine`. */
const apply = ({ talos, w1, configWith }: Subject, machine: object, options: ApplyOptions = live) =>
  talos.applyConfig(w1.address, configWith(w1, { machine }), options);

/** A patch by which `marksOf` recognizes a config. */
const mark = (name: string) => ({ nodeLabels: { contract: `mark-${name}` } });

async function marksOf({ talos, w1 }: Subject) {
  const { active, persisted } = await talos.configs(w1.address);
  const markIn = (config: string) => /mark-(\w+)/.exec(config)?.[1];
  return { active: markIn(active), persisted: markIn(persisted) };
}

const versionOf = async ({ talos, w1 }: Subject) =>
  (await talos.systemState(w1.address)).talosVersion;

/** Needs a cluster of c1 and w1. */
export const changes: Clauses = {
  async "a live config is active and persisted at once"(subject) {
    await apply(subject, mark("live"));
    expect(await marksOf(subject)).toEqual({ active: "live", persisted: "live" });
  },

  async "a dry run and a rejected config change nothing"(subject) {
    await apply(subject, mark("dry"), { ...live, dryRun: true });
    const invalid = { ...mark("rejected"), invalid: true };
    const requests = {
      live: () => apply(subject, invalid),
      dryRun: () => apply(subject, invalid, { ...live, dryRun: true }),
      staged: () => apply(subject, invalid, { mode: "staged" }),
      try: () => apply(subject, invalid, { mode: "try", timeoutSeconds: 600 }),
    };
    await expectFailures(requests, "rejected");
    expect(await marksOf(subject)).toEqual({ active: "live", persisted: "live" });
  },

  async "try mode reverts to the config that was active, even if that was only tried"(subject) {
    await apply(subject, mark("first"), { mode: "try", timeoutSeconds: 600 });
    expect(await marksOf(subject)).toEqual({ active: "first", persisted: "live" });
    await apply(subject, mark("second"), { mode: "try", timeoutSeconds: 1 });
    await until(subject, () => marksOf(subject), { active: "first", persisted: "live" });
  },

  async "a firewall locks out the very next read, until try mode reverts it"(subject) {
    const { talos, w1 } = subject;
    const before = await talos.configs(w1.address);
    const firewall = stringify({
      apiVersion: "v1alpha1",
      kind: "NetworkRuleConfig",
      name: "apid",
      portSelector: { ports: [50000], protocol: "tcp" },
      ingress: [{ subnet: "192.0.2.0/24" }],
    });
    await talos.applyConfig(w1.address, `${before.active}\n---\n${firewall}`, {
      mode: "try",
      timeoutSeconds: 20,
    });
    await until(subject, () => talos.probe(w1.address), "unreachable");
    // The firewall would let a connection that the client had kept from the read above pass.
    await expectFailures({ hostname: () => talos.hostname(w1.address) }, "unavailable");
    await until(subject, () => talos.probe(w1.address), "trusted");
    expect(await marksOf(subject)).toEqual({ active: "first", persisted: "live" });
  },

  async "a staged config waits for the reboot"(subject) {
    const { talos, w1 } = subject;
    await apply(subject, mark("staged"), { mode: "staged" });
    expect(await marksOf(subject)).toEqual({ active: "first", persisted: "staged" });
    await rebootBy(subject, w1, () => talos.reboot(w1.address));
    expect(await marksOf(subject)).toEqual({ active: "staged", persisted: "staged" });
  },

  async "after a boot, a tried config looks persisted, but is not"(subject) {
    const { talos, w1 } = subject;
    await apply(subject, mark("tried"), { mode: "try", timeoutSeconds: 600 });
    expect(await marksOf(subject)).toEqual({ active: "tried", persisted: "tried" });
    await rebootBy(subject, w1, () => talos.reboot(w1.address, { kexec: false }));
    expect(await marksOf(subject)).toEqual({ active: "staged", persisted: "staged" });
  },

  async "an unknown sysctl is accepted, and reported"(subject) {
    const read = () => subject.talos.osSettings(subject.w1.address, ["sysctl"]);
    await apply(subject, { sysctls: { "vm.swappiness": "10", "vm.unknown": "1" } });
    const applied = { "proc.sys.vm.swappiness": "10" };
    const errors = { "/proc/sys/vm/unknown": expect.stringContaining("no such file") };
    await until(subject, read, { sysctls: { applied, errors } });
    expect.soft((await read()).volumes, "what was not asked for").toBeUndefined();
  },

  async "a dead time server is accepted, and reported"(subject) {
    const read = () => subject.talos.timeServerError(subject.w1.address);
    expect(await read()).toBeUndefined();
    await apply(subject, { time: { servers: ["203.0.113.99"] } });
    await until(subject, read, expect.stringContaining("error querying NTP server"));
    await apply(subject, { time: { servers: ["203.0.113.99", "time.cloudflare.com"] } });
    await until(subject, read, undefined);
  },

  async "a kubelet with an unknown flag is reported, and restarts once that is removed"(subject) {
    const { talos, w1 } = subject;
    const startOfKubelet = async () => (await talos.serviceStarts(w1.address)).kubelet;
    const before = await startOfKubelet();
    // The model knows the first flag to be unknown, and the lab the second.
    await apply(subject, { kubelet: { extraArgs: { "unknown-flag": "1", "no-such-flag": "1" } } });
    const errors = [{ component: "kubelet", error: expect.stringContaining("unknown flag") }];
    await until(subject, () => talos.componentFailures(w1.address, w1.role), errors);
    await until(subject, () => talos.componentErrors(w1.address, w1.role), errors);
    await until(subject, () => serviceOf(subject, w1, "kubelet"), { state: "Waiting" });
    await until(subject, () => serviceProblemsOf(subject, w1), "kubelet not running");
    await until(subject, startOfKubelet, undefined);

    await apply(subject, {});
    await until(subject, () => serviceOf(subject, w1, "kubelet"), { healthy: true });
    expect(await startOfKubelet()).not.toBeOneOf([before, undefined]);
  },

  async "a typo in the audit policy fails a controller, and the old pods stay"(subject) {
    const { talos, c1, configWith } = subject;
    const { active } = await talos.configs(c1.address);
    const typo = { cluster: { apiServer: { auditPolicy: { omitStage: ["RequestReceived"] } } } };
    const readFailure = async () =>
      (await talos.controllerFailures(c1.address)).find(({ error }) => error.includes("omitStage"));
    await talos.applyConfig(c1.address, configWith({ ...c1, machineConfig: active }, typo), live);
    await until(subject, readFailure, { controller: "k8s.RenderConfigsStaticPodController" });
    expect(await talos.apiServerState(c1.address)).toBe("running");

    await talos.applyConfig(c1.address, active, live);
    await until(subject, readFailure, { restartedAt: expect.any(Number) });
  },

  async "without a registry, a node can use only the images that it has"(subject) {
    const { talos, w1 } = subject;
    const pulled = {
      reference: installerFor(w1, subject.versions.talos[1]),
      namespace: "system",
    } as const;
    await talos.pullImage(w1.address, pulled);
    await subject.withoutRegistry(w1, async () => {
      await talos.pullImage(w1.address, pulled);
      const installerImage = installerFor(w1, subject.versions.talos[2]);
      const { pullImage, install, upgrade } = authenticatedRequests(subject, {
        ...w1,
        installerImage,
      });
      await expectFailures({ pullImage }, "unavailable");
      await expectFailures({ install, upgrade }, "rejected");
    });
  },

  async "a container tells a disk with data from one that it cannot read"({ talos, w1 }) {
    const read = (device: string) => talos.beginsWithZeros(w1.address, device, busyBoxImage);
    const systemDisk = await talos.systemDisk(w1.address);
    expect(await read(systemDisk?.dev_path ?? "")).toBe(false);
    await expectFailures({ missing: () => read("/dev/missing") }, "unavailable");
  },

  async "an installation takes effect at the next boot"(subject) {
    const { talos, w1 } = subject;
    expect(await talos.install(w1.address, installerFor(w1, subject.versions.talos[1]))).toBe(true);
    expect(await versionOf(subject)).toBe(subject.versions.talos[0]);
    await rebootBy(subject, w1, () => talos.reboot(w1.address));
    expect(await versionOf(subject)).toBe(subject.versions.talos[1]);
  },

  async "an upgrade installs and reboots"(subject) {
    const { talos, w1 } = subject;
    const image = installerFor(w1, subject.versions.talos[2]);
    await rebootBy(subject, w1, () =>
      talos.upgrade(w1.address, image, { kexec: true, force: false }),
    );
    expect(await versionOf(subject)).toBe(subject.versions.talos[2]);
  },
};
