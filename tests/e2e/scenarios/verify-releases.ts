/** A change of a release or a manifest is planned and verified, and a change by hand is noticed. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { exitCodes } from "../../../cli/exit-codes.ts";
import { type Lab, root, step } from "../lab.ts";

const folder = "apps/kube-system/coredns";

/** Needs a running cluster without CoreDNS. It adds the starter's, and removes the files again. */
export async function verifyReleases(lab: Lab): Promise<void> {
  const starter = (file: string) => readFileSync(join(root, folder, file), "utf8");
  const editValues = (from = "", to = "") =>
    lab.write(`${folder}/values.yaml`, starter("values.yaml").replace(from, to));
  const expectStatus = async (pattern: RegExp) => {
    const { exitCode, all } = await lab.spawn("phoebe", ["status"]);
    expect([exitCode, all]).toEqual([exitCodes.different, expect.stringMatching(pattern)]);
  };
  const helm = (...args: string[]) => lab.run("helm", ...args, "--namespace=kube-system");
  lab.write(`${folder}/release.yaml`, starter("release.yaml"));
  lab.write(
    `${folder}/after/login.yaml`,
    "apiVersion: v1\nkind: Secret\nmetadata: { name: login }\n",
  );
  editValues();
  await lab.configure({}); // Makes the lab provide the chart.
  await lab.upWithoutCheck();

  await step("a new selector is refused before Helm changes anything", async () => {
    editValues("k8sAppLabelOverride: kube-dns", "k8sAppLabelOverride: coredns");
    expect(await lab.expectUpFails()).toMatch(/rejects Deployment coredns: spec.selector/);
    expect(JSON.parse(await helm("history", "coredns", "--output=json"))).toHaveLength(1);
  });

  await step("a typo in the zone fails the run and the status, until it is undone", async () => {
    editValues("cluster.local", "cluster.lcoal");
    expect(await lab.expectUpFails()).toMatch(/cannot resolve names.*To go back, undo your edit/s);
    await expectStatus(/managed +unverified.*coredns has not passed verification/s);
    editValues();
    expect((await lab.upWithoutCheck()).text).toContain("1 of 1 release done");
  });

  await step("the printed command restores a deleted Deployment", async () => {
    await lab.kubectl("delete", "deployment/coredns", "--namespace=kube-system");
    await expectStatus(/lacks Deployment coredns.*helm rollback -n kube-system coredns 3/);
    await helm("rollback", "coredns", "3");
    await lab.kubectl("get", "deployment/coredns", "--namespace=kube-system");
  });

  await step("a release and a Secret that were deleted by hand are reported", async () => {
    await helm("uninstall", "coredns");
    await lab.kubectl("delete", "secret/login", "--namespace=kube-system");
    await expectStatus(/coredns +- +managed +missing/);
    const options = ["--refresh", "--run-program", "--yes", "--non-interactive"];
    expect(await lab.run("pulumi", "up", ...options)).toMatch(
      /missing from the cluster: release kube-system\/coredns, Secret\/kube-system\/login/,
    );
    await lab.expectHealthy();
  });

  await step("a manifest that breaks DNS fails every run, until it is undone", async () => {
    const corefile = await lab.kubectl(
      "get",
      "configmap/coredns",
      "--namespace=kube-system",
      "--output=jsonpath={.data.Corefile}",
    );
    const declare = (Corefile: string) => {
      const object = { apiVersion: "v1", kind: "ConfigMap", metadata: { name: "coredns" } };
      lab.write(`${folder}/after/corefile.yaml`, JSON.stringify({ ...object, data: { Corefile } }));
    };
    const halt = /change\s+of\s+ConfigMap\/kube-system\/coredns.*cannot\s+resolve\s+names/s;
    declare(corefile.replaceAll("cluster.local", "cluster.lcoal"));
    expect(await lab.expectUpFails()).toMatch(halt);
    expect(await lab.expectUpFails()).toMatch(halt);
    declare(corefile);
    await lab.up();
  });
  lab.remove(folder);
}
