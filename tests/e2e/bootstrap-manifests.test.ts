/** Talos's inline manifests, which a Kubernetes upgrade applies again. */
import { expect, test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";

const patchFile = "patches/controller/manifests.yaml";

function inlineNamespaces(...names: string[]): string {
  const inlineManifests = names.map((name) => ({
    name,
    contents: JSON.stringify({ apiVersion: "v1", kind: "Namespace", metadata: { name } }),
  }));
  return JSON.stringify({ cluster: { inlineManifests } });
}

test("a Kubernetes upgrade keeps the objects of a removed inline manifest", async () => {
  const settings = {
    endpoint: "https://10.163.0.11:6443",
    nodes: nodes("inline", "10.163.0", { controlPlane: 1, workers: 0 }),
    kubernetesVersion: "v1.36.3",
  };
  const lab = await Lab.start("bootstrap-manifests", settings);
  const phase = () => lab.kubectl("get", "namespace/removed", "--output=jsonpath={.status.phase}");
  lab.write(patchFile, inlineNamespaces("kept", "removed"));
  await step("brings up one node with two inline manifests", () => lab.up());
  await lab.writeCredentials();
  await expect.poll(phase, { timeout: 60_000 }).toBe("Active");

  await step("one manifest is removed", async () => {
    lab.write(patchFile, inlineNamespaces("kept"));
    expect(await lab.preview()).toMatch(/inlineManifests.*next Kubernetes upgrade/);
    await lab.up();
  });

  await step("the upgrade deletes nothing", async () => {
    await lab.configure({ kubernetesVersion: "v1.37.3" });
    const preview = await lab.preview();
    expect(preview).toContain("Kubernetes 1.36.3 → 1.37.3: API servers one by one");
    expect(preview).toMatch(/re-applies.*: kept$/im);
    await lab.up();
    expect(await phase()).toBe("Active");
  });
});
