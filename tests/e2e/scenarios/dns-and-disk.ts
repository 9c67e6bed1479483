/** Two edits of a running worker that need more than its config: a new volume, and its DNS. */

import { expect } from "vitest";
import { stringify } from "yaml";
import { oneLine } from "../assertions.ts";
import { configDocument } from "../fixtures.ts";
import { type Lab, step } from "../lab.ts";

/** Needs the worker edit-w1 with the lab's default disks, and no CoreDNS. */
export async function editDnsAndDisk(lab: Lab): Promise<void> {
  const kubectl = (...args: string[]) => lab.kubectl("--namespace=kube-system", ...args);
  const podNames = async () =>
    (await kubectl("get", "pods", "--selector=app=dns", "--output=jsonpath={..metadata.name}"))
      .split(" ")
      .filter((name) => name.startsWith("dns-"));

  await step("a disk that looks blank, but cannot be read, needs consent", async () => {
    const provisioning = { diskSelector: { match: "disk.transport == 'virtio'" }, maxSize: "1GiB" };
    const volume = configDocument("UserVolumeConfig", { name: "data", provisioning });
    lab.write("patches/worker/volume.yaml", volume);
    await lab.fault("edit-w1", "refuse-pull");
    expect(oneLine(await lab.expectUpFails())).toMatch(/edit-w1-vda .*cannot be read/);
    await lab.fault("edit-w1", "clear");
  });

  await step("once it is read, it needs none, and a DNS edit replaces the DNS pods", async () => {
    const metadata = { labels: { app: "dns", "app.kubernetes.io/name": "coredns" } };
    const patch = { spec: { template: { metadata, spec: { dnsPolicy: "Default" } } } };
    await kubectl("create", "deployment", "dns", "--image=example/pause:v1", "--replicas=0");
    await kubectl("patch", "deployment/dns", `--patch=${JSON.stringify(patch)}`);
    await kubectl("scale", "deployment/dns", "--replicas=2");
    await kubectl("rollout", "status", "deployment/dns", "--timeout=120s");
    const before = await podNames();
    expect(before).toHaveLength(2);

    const features = { hostDNS: { forwardKubeDNSToHost: false } };
    lab.write("patches/global/dns.yaml", stringify({ machine: { features } }));
    await lab.up();
    expect((await podNames()).filter((name) => !before.includes(name))).toHaveLength(2);
    await kubectl("delete", "deployment/dns");
  });
}
