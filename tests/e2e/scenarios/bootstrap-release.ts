/**
 * A Helm release with `lifecycle: bootstrap` is installed if it is absent, and never changed. With
 * `lifecycle: managed`, Pulumi keeps it in sync with its files.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { type Lab, root, step } from "../lab.ts";

const folder = "apps/flux-system/flux2";
const inNamespace = "--namespace=flux-system";
const releaseFile = (lifecycle: string) =>
  readFileSync(join(root, folder, "release.yaml"), "utf8")
    .replace(/^after:.*$/m, "")
    .replace("lifecycle: bootstrap", `lifecycle: ${lifecycle}`);

/** Installs Flux in a cluster whose only node is apps-c1. */
export async function installBootstrapRelease(lab: Lab): Promise<void> {
  const pulumi = (...args: string[]) => lab.run("pulumi", ...args, "--non-interactive");
  const kubectl = (...args: string[]) => lab.kubectl(...args, inNamespace);
  const branch = () => kubectl("get", "configmap/sync", "--output=jsonpath={.data.branch}");
  const readCrdUids = () => kubectl("get", "crds", "--output=jsonpath={.items[*].metadata.uid}");
  const revisionStatuses = () =>
    kubectl(
      "get",
      "secrets",
      "-l",
      "owner=helm",
      "-o",
      "jsonpath={.items[*].metadata.labels.status}",
    );
  const upgradeWithHelm = () => {
    const chart = join(root, "lab/charts/flux2");
    const values = "--set=notificationController.create=true";
    return lab.run("helm", "upgrade", "flux2", chart, inNamespace, values);
  };

  await step("a bootstrap release is installed", async () => {
    lab.write(`${folder}/release.yaml`, releaseFile("bootstrap"));
    lab.write(`${folder}/values.yaml`, "notificationController: { create: false }\n");
    lab.write(
      `${folder}/after/sync.yaml`,
      "{ apiVersion: v1, kind: ConfigMap, metadata: { name: sync }, data: { branch: main } }\n",
    );
    await lab.configure({}); // Makes the lab provide the chart.
    await lab.up();
  });

  await step("a killed install is finished, and a missing object is created", async () => {
    const before = await readCrdUids();
    await kubectl("label", "secrets", "-l", "owner=helm", "--overwrite", "status=pending-install");
    await kubectl("delete", "configmap/sync");
    await lab.up();
    expect([await revisionStatuses(), await branch(), await readCrdUids()]).toEqual([
      "deployed",
      "main",
      before,
    ]);
  });

  await step("up --refresh keeps a manual helm upgrade", async () => {
    await upgradeWithHelm();
    await kubectl("patch", "configmap/sync", '--patch={"data":{"branch":"next"}}');
    const before = await readCrdUids();
    const output = await pulumi("up", "--refresh", "--yes", "--skip-preview");
    expect(await readCrdUids()).toBe(before);
    expect([await revisionStatuses(), await branch()]).toEqual(["superseded deployed", "next"]);
    expect(output).not.toMatch(/flux2\S* +(creat|updat|delet)/);
  });

  await step("a preview without access to the cluster shows no changes", async () => {
    // Changed values do not count, because the release is only installed once.
    lab.write(`${folder}/values.yaml`, "notificationController: { create: false }\nnote: new\n");
    await lab.fault("apps-c1", "drop"); // Takes the node's network down.
    await lab.expectEmptyPreview();
    await lab.fault("apps-c1", "clear");
    await expect.poll(() => kubectl("get", "--raw=/readyz"), { timeout: 120_000 }).toBe("ok");
  });

  await step("as a managed release, it is adopted and follows its files", async () => {
    lab.write(`${folder}/release.yaml`, releaseFile("managed"));
    // The upgrade replaces the manual one of an earlier step.
    await lab.up({ PHOEBE_ALLOW: "check/manual-edit/flux-system/flux2" });
    expect([await revisionStatuses(), await branch()]).toEqual([
      "superseded superseded deployed",
      "main",
    ]);
  });

  await step("as a bootstrap release again, it is left alone", async () => {
    await upgradeWithHelm();
    const before = [await revisionStatuses(), await readCrdUids()];
    lab.write(`${folder}/release.yaml`, releaseFile("bootstrap"));
    await pulumi("up", "--refresh", "--yes", "--skip-preview");
    expect([await revisionStatuses(), await readCrdUids()]).toEqual(before);
    await lab.expectEmptyPreview();
  });

  await step("Flux can then remove a field that Pulumi had applied", async () => {
    lab.write("git.yaml", "{ apiVersion: v1, kind: ConfigMap, metadata: { name: sync } }");
    const asFlux = ["--server-side", "--field-manager=kustomize-controller"];
    await kubectl("apply", "--filename", lab.path("git.yaml"), ...asFlux);
    expect(await branch()).toBe("");
  });
}
