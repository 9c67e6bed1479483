/**
 * Adopting existing releases and objects, which depends on how Pulumi's Kubernetes plugin behaves.
 */
import { expect } from "vitest";
import { type Lab, step } from "../lab.ts";

const secretWith = (data: string) =>
  `{ apiVersion: v1, kind: Secret, metadata: { name: login }, stringData: { ${data} } }`;
const secretFile = "apps/shop/manifests/secret.yaml";
const releaseFile = "apps/kube-system/cilium/release.yaml";

/** The files that the cluster must be brought up with. */
export const filesToAdopt = {
  [secretFile]: secretWith("kept: op://lab/web/kept, removed: op://lab/web/removed"),
};

/**
 * Needs the only node apps-c1, {@link filesToAdopt}, a cluster-scoped custom resource, and Cilium
 * as the only managed release. It leaves the node switched off.
 */
export async function adoptApps(lab: Lab): Promise<void> {
  await lab.deleteState();

  await step("the preview imports a matching release without updating it", async () => {
    const output = await lab.preview();
    expect.soft(output).toContain("1 to import");
    expect.soft(output).not.toMatch(/to update|warning/);
  });

  await step("an adopted release is upgraded, and an adopted Secret loses a key", async () => {
    const release = lab.read(`files/${releaseFile}`);
    lab.write(releaseFile, release.replace(/^version: \S+/m, "version: 1.99.0"));
    lab.write(secretFile, secretWith("kept: op://lab/web/kept"));
    await lab.configure({}); // Makes the lab provide the new chart version.
    await lab.up();

    expect
      .soft(await lab.run("helm", "list", "--namespace=kube-system"))
      .toContain("cilium-1.99.0");
    const secret = await lab.kubectl("get", "secret/login", "--namespace=shop", "--output=json");
    expect.soft(Object.keys(JSON.parse(secret).data)).toEqual(["kept"]);
  });

  await step("a Secret from kubectl apply reaches neither a diff nor the state", async () => {
    const metadata = { name: "manual", namespace: "kube-system" };
    await lab.apply({ apiVersion: "v1", kind: "Secret", metadata, stringData: { a: "by-hand" } });
    const declared = secretWith("kept: op://lab/web/kept").replace("login", "manual");
    lab.write("apps/kube-system/manifests/manual.yaml", declared);
    const diff = await lab.run("pulumi", "up", "--refresh", "--yes", "--skip-preview", "--diff");
    const state = await lab.run("pulumi", "stack", "export");
    expect.soft(diff + state).not.toContain("by-hand");
    expect.soft(await lab.run("pulumi", "stack", "export", "--show-secrets")).toContain("by-hand");
  });

  await step("an offline preview replaces no cluster-scoped custom resource", async () => {
    await lab.power("apps-c1", "off");
    expect(await lab.preview()).not.toMatch(/to (replace|update)/);
  });
}
