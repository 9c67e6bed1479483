/** Changes that Pulumi's Kubernetes plugin and Helm get wrong if they are left to themselves. */
import { expect } from "vitest";
import { type Lab, step } from "../lab.ts";

const folder = "apps/kube-system/sample";

/** Needs a running cluster. It removes the files that it adds. */
export async function changeApps(lab: Lab): Promise<void> {
  const get = async (object: string) =>
    JSON.parse(await lab.kubectl("get", object, "--namespace=kube-system", "--output=json"));
  const metadata = { name: "shared", namespace: "kube-system" };
  const declare = (data: object) =>
    lab.write(
      `${folder}/after/shared.yaml`,
      JSON.stringify({ apiVersion: "v1", kind: "ConfigMap", metadata, data }),
    );
  const release = "repository: https://charts.example.com\nchart: sample\nversion: 1.0.0\n";
  const managed = `${release}lifecycle: managed\ntimeout: 15\n`;
  lab.write(`${folder}/release.yaml`, managed);
  lab.write(`${folder}/values.yaml`, "data: { a: '1' }\n");
  declare({ dropped: "1", changed: "1" });
  await lab.configure({}); // Makes the lab provide the chart.
  await lab.apply({
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { ...metadata, labels: { by: "hand" } },
    data: { manual: "1", dropped: "1" },
  });
  await lab.up();

  await step("an update keeps what kubectl set, and deleted values are reset", async () => {
    declare({ changed: "2" });
    lab.remove(`${folder}/values.yaml`);
    await lab.up();
    const shared = await get("configmap/shared");
    expect.soft(shared.data).toEqual({ manual: "1", changed: "2" });
    expect.soft(shared.metadata.labels).toEqual({ by: "hand" });
    expect.soft((await get("configmap/sample")).data).toEqual({ fixed: "1" });
  });

  await step("a manual edit stays, also while the release is paused with new values", async () => {
    const patch = '--patch={"data":{"fixed":"2"}}';
    await lab.kubectl("-nkube-system", "patch", "configmap/sample", patch);
    declare({ changed: "3" });
    expect
      .soft(await lab.expectUpFails())
      .toMatch(/manual-edit.*ConfigMap\s+sample\s+was\s+edited\s+by\s+hand\s+\(data\.fixed\)/s);
    expect.soft((await get("configmap/shared")).data.changed).toBe("3");

    lab.write(`${folder}/release.yaml`, `${managed}paused: true\n`);
    lab.write(`${folder}/values.yaml`, "data: { a: '2' }\n");
    await lab.up();
    expect.soft(await lab.expectHealthy()).toMatch(/sample .* paused.*edited by hand/s);
    expect.soft((await get("configmap/sample")).data).toEqual({ fixed: "2" });
    lab.write(`${folder}/release.yaml`, managed);
    lab.remove(`${folder}/values.yaml`);
  });

  await step("the override puts back an edited object, and a deleted one", async () => {
    const override = { PHOEBE_ALLOW: "check/manual-edit/kube-system/sample" };
    await lab.up(override);
    expect.soft((await get("configmap/sample")).data).toEqual({ fixed: "1" });

    await lab.kubectl("-nkube-system", "delete", "configmap/sample");
    await lab.up(override);
    expect.soft((await get("configmap/sample")).data).toEqual({ fixed: "1" });
  });

  await step("reverting a failed upgrade repairs the release, also after a refresh", async () => {
    lab.write(`${folder}/values.yaml`, "data: { bad: '1' }\nneverReady: true\n");
    expect
      .soft(await lab.expectUpFails())
      .toMatch(/sample has not become ready.*unable\s+to\s+apply\s+caps/s);
    lab.remove(`${folder}/values.yaml`);
    await lab.run("pulumi", "refresh", "--yes", "--skip-preview");
    await lab.up();
    expect.soft((await get("configmap/sample")).data).toEqual({ fixed: "1" });
    expect.soft(await lab.run("helm", "status", "sample", "-nkube-system")).toContain("deployed");
  });
  lab.remove(folder);
}
