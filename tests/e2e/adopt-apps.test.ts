/**
 * Adopting existing releases and objects, which depends on how Pulumi's Kubernetes plugin behaves.
 */
import { expect, test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";

const secretWith = (data: string) =>
  `{ apiVersion: v1, kind: Secret, metadata: { name: login }, stringData: { ${data} } }`;
const secretFile = "apps/web/manifests/secret.yaml";
const releaseFile = "apps/kube-system/cilium/release.yaml";

test("without Pulumi's state, Helm releases and objects are adopted and then updated", async () => {
  const settings = {
    endpoint: "https://10.210.0.11:6443",
    nodes: nodes("adopt", "10.210.0", { controlPlane: 1 }),
  };
  const files = {
    [secretFile]: secretWith("kept: op://lab/web/kept, removed: op://lab/web/removed"),
    "apps/kube-system/cilium/after/pool.yaml":
      "{ apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: { name: pool } }",
  };
  const lab = await Lab.start("adopt-apps", settings, { files });
  await lab.up();
  await lab.writeCredentials();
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
    const secret = await lab.kubectl("get", "secret/login", "--namespace=web", "--output=json");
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
    await lab.power("adopt-c1", "off");
    expect(await lab.preview()).not.toMatch(/to (replace|update)/);
  });
});
