/**
 * Kubernetes objects and Helm releases are updated in place, and are retained when their files are
 * deleted. Objects in a release's `after/` folder are applied after that release.
 */

import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";
import { waitForOutput } from "./processes.ts";
import { adoptApps, filesToAdopt } from "./scenarios/adopt-apps.ts";
import { installBootstrapRelease } from "./scenarios/bootstrap-release.ts";
import { changeApps } from "./scenarios/change-apps.ts";
import { verifyReleases } from "./scenarios/verify-releases.ts";
import { keepToWindows } from "./scenarios/windows.ts";

const manifest = (kind: string, name: string, fields = "", apiVersion = "v1") =>
  `apiVersion: ${apiVersion}\nkind: ${kind}\nmetadata: { name: ${name} }\n${fields}`;
const autoscaler = (apiVersion: string) =>
  manifest(
    "HorizontalPodAutoscaler",
    "scaler",
    "spec: { maxReplicas: 3, scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: d } }",
    apiVersion,
  );

test("manifests and releases are updated, retained and adopted", async () => {
  const settings = {
    endpoint: "https://10.132.0.11:6443",
    nodes: nodes("apps", "10.132.0", { controlPlane: 1 }),
  };
  const files = {
    ...filesToAdopt,
    "apps/web/manifests/map.yaml": manifest("ConfigMap", "map", "data: { a: '1' }\n"),
    "apps/web/manifests/secret.yaml": manifest(
      "Secret",
      "secret",
      "stringData: { a: op://lab/apps/a }\n",
    ),
    "apps/web/manifests/scaler.yaml": autoscaler("autoscaling/v1"),
    "apps/kube-system/cilium/after/policy.yaml": manifest(
      "CiliumNetworkPolicy",
      "policy",
      "spec: { endpointSelector: {} }\n",
      "cilium.io/v2",
    ),
    "apps/kube-system/cilium/after/pool.yaml": manifest(
      "CiliumLoadBalancerIPPool",
      "pool",
      "spec: { blocks: [] }\n",
      "cilium.io/v2",
    ),
  };
  const lab = await Lab.start("apps", settings, { files });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();
  await step("only namespaced custom resources get their folder's namespace", async () => {
    const namespaceOf = (object: string) =>
      lab.kubectl(
        "get",
        object,
        "--namespace=kube-system",
        "--output=jsonpath={.metadata.namespace}",
      );
    expect(await namespaceOf("ciliumnetworkpolicy/policy")).toBe("kube-system");
    expect(await namespaceOf("ciliumloadbalancerippool/pool")).toBe("");
  });
  const uids = async () =>
    (
      await lab.kubectl(
        "get",
        "configmap/map",
        "secret/secret",
        "hpa/scaler",
        "--namespace=web",
        "--output=jsonpath={.items[*].metadata.uid}",
      )
    ).split(" ");
  const before = await uids();
  expect(before).toHaveLength(3);

  await step("a new file, API version or content does not recreate an object", async () => {
    lab.remove("apps/web/manifests");
    lab.write("apps/web/manifests/all.yaml", manifest("ConfigMap", "map", "data: { a: '2' }\n"));
    lab.write("apps/kube-system/cilium/after/x.yaml", manifest("ConfigMap", "x"));
    lab.write(
      "apps/web/manifests/secret.yaml",
      manifest("Secret", "secret", "stringData: { a: op://lab/apps/b }\n"),
    );
    lab.write("apps/web/manifests/scaler.yaml", autoscaler("autoscaling/v2"));
    await lab.configure({}); // Generates a value for the new secret reference.
    await lab.up();
    expect(await uids()).toEqual(before);
    expect(
      await lab.kubectl("get", "configmap/map", "--namespace=web", "--output=jsonpath={.data.a}"),
    ).toBe("2");
  });

  await step("objects stay in the cluster when their files are deleted", async () => {
    lab.remove("apps/web");
    expect(await lab.preview()).toMatch(
      /ConfigMap\S*map\S* +no longer managed; it is left as it is/,
    );
    await lab.up();
    expect(await uids()).toEqual(before);
  });

  await step("an object that is declared again is adopted", async () => {
    lab.write("apps/web/manifests/map.yaml", manifest("ConfigMap", "map", "data: { a: '3' }\n"));
    await lab.up();
    expect(await uids()).toEqual(before);
    expect(
      await lab.kubectl("get", "configmap/map", "--namespace=web", "--output=jsonpath={.data.a}"),
    ).toBe("3");
  });

  const helmRevisions = () =>
    lab.kubectl(
      "get",
      "secrets",
      "--namespace=kube-system",
      "--selector=owner=helm",
      "--output=name",
    );
  await step("an upgrade removes the pending revision that Pulumi left", async () => {
    const labels = { owner: "helm", name: "cilium", status: "pending-upgrade", version: "9" };
    const record = {
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "sh.helm.release.v1.cilium.v9", namespace: "kube-system", labels },
    };
    lab.write("record.yaml", JSON.stringify(record));
    await lab.kubectl(
      "create",
      "--filename",
      lab.path("record.yaml"),
      "--field-manager=helm-controller",
    );
    expect((await lab.up()).text).toContain(
      "kube-system/cilium: revision 9 by helm-controller has the status pending-upgrade",
    );
    expect(await helmRevisions()).toContain("cilium.v9");
    await lab.kubectl("delete", "--filename", lab.path("record.yaml"));
    await lab.kubectl(
      "create",
      "--filename",
      lab.path("record.yaml"),
      "--field-manager=pulumi-kubernetes",
    );
    appendFileSync(join(lab.folder, "files/apps/kube-system/cilium/values.yaml"), "unused: 1\n");
    await lab.up();
    expect(await helmRevisions()).toContain("cilium.v2");
    expect(await helmRevisions()).not.toContain("cilium.v9");
  });

  await step("a lost state and an unreachable API cause no reinstallation", async () => {
    const before = await helmRevisions();
    await lab.fault("apps-c1", "drop"); // Takes the node's network down.
    await lab.deleteState();
    const run = lab.spawnUp();
    await waitForOutput(run, /waiting for .*apps-c1/);
    await lab.fault("apps-c1", "clear");
    const { exitCode, all } = await run;
    expect(exitCode, all).toBe(0);
    expect(await helmRevisions()).toBe(before);
    await lab.expectEmptyPreview();
  });

  await installBootstrapRelease(lab);
  await changeApps(lab);
  await keepToWindows(lab);
  await verifyReleases(lab);
  await adoptApps(lab);
});
