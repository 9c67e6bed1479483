/** Objects and releases are changed in place, and stay when their files go. */
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step, waitForOutput } from "./lab.ts";

const object = (kind: string, name: string, more = "", apiVersion = "v1") =>
  `apiVersion: ${apiVersion}\nkind: ${kind}\nmetadata: { name: ${name} }\n${more}`;
const budget = (apiVersion: string) =>
  object(
    "HorizontalPodAutoscaler",
    "scaler",
    "spec: { maxReplicas: 3, scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: d } }\n",
    apiVersion,
  );

test("manifests and releases move, change and go", async () => {
  const set = {
    endpoint: "https://10.132.0.11:6443",
    nodes: nodes("apps", "10.132.0", 1),
    allowSchedulingOnControlPlanes: true,
  };
  const files = {
    "apps/web/manifests/map.yaml": object("ConfigMap", "map", "data: { a: '1' }\n"),
    "apps/web/manifests/secret.yaml": object(
      "Secret",
      "secret",
      "stringData: { a: op://lab/apps/a }\n",
    ),
    "apps/web/manifests/scaler.yaml": budget("autoscaling/v1"),
    "apps/kube-system/cilium/after/policy.yaml": object(
      "CiliumNetworkPolicy",
      "policy",
      "spec: { endpointSelector: {} }\n",
      "cilium.io/v2",
    ),
    "apps/kube-system/cilium/after/pool.yaml": object(
      "CiliumLoadBalancerIPPool",
      "pool",
      "spec: { blocks: [] }\n",
      "cilium.io/v2",
    ),
  };
  const lab = await Lab.start("apps", set, { files });
  await step("a node with a network and three objects", () => lab.up());
  await lab.writeCredentials();
  await step("a custom resource is in its folder's namespace, if its kind has one", async () => {
    const namespaceOf = (object: string) =>
      lab.kubectl(
        "get",
        object,
        "--namespace=kube-system",
        "--output=jsonpath={.metadata.namespace}",
      );
    expect(await namespaceOf("ciliumnetworkpolicy/policy")).toBe("kube-system");
    expect(await namespaceOf("ciliumloadbalancerippool/pool")).toBe("");
    await lab.expectNoChanges();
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

  await step(
    "a manifest in another file, with another API version and other content is the same object",
    async () => {
      lab.remove("apps/web/manifests");
      lab.write("apps/web/manifests/all.yaml", object("ConfigMap", "map", "data: { a: '2' }\n"));
      lab.write("apps/kube-system/cilium/after/x.yaml", object("ConfigMap", "x"));
      lab.write(
        "apps/web/manifests/secret.yaml",
        object("Secret", "secret", "stringData: { a: op://lab/apps/b }\n"),
      );
      lab.write("apps/web/manifests/scaler.yaml", budget("autoscaling/v2"));
      await lab.configure({}); // which makes a value for the new reference
      await lab.up();
      expect(await uids()).toEqual(before);
      expect(
        await lab.kubectl("get", "configmap/map", "--namespace=web", "--output=jsonpath={.data.a}"),
      ).toBe("2");
      await lab.expectNoChanges();
      expect(await uids()).toEqual(before);
    },
  );

  await step("what is taken out of the files stays in the cluster", async () => {
    lab.remove("apps/web");
    expect(await lab.run("pulumi", "preview", "--non-interactive")).toMatch(
      /ConfigMap\S*map\S* +no longer managed; it keeps running/,
    );
    await lab.up();
    expect(await uids()).toEqual(before);
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      2,
      expect.stringContaining("any data it holds: kubectl delete -n web configmaps map"),
    ]);
    expect(status.all).not.toContain("cilium");
    await lab.expectNoChanges();
  });

  await step("put back, it is taken over", async () => {
    lab.write("apps/web/manifests/map.yaml", object("ConfigMap", "map", "data: { a: '3' }\n"));
    await lab.up();
    expect(await uids()).toEqual(before);
    expect(
      await lab.kubectl("get", "configmap/map", "--namespace=web", "--output=jsonpath={.data.a}"),
    ).toBe("3");
  });

  const records = () =>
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
    expect(await records()).toContain("cilium.v9");
    await lab.kubectl("delete", "--filename", lab.path("record.yaml"));
    await lab.kubectl(
      "create",
      "--filename",
      lab.path("record.yaml"),
      "--field-manager=pulumi-kubernetes",
    );
    appendFileSync(join(lab.folder, "files/apps/kube-system/cilium/values.yaml"), "unused: 1\n");
    await lab.up();
    expect(await records()).toContain("cilium.v2");
    expect(await records()).not.toContain("cilium.v9");
  });

  await step(
    "with its state lost and an API server that is silent, nothing is installed again",
    async () => {
      const before = await records();
      await lab.fault("apps-c1", "drop");
      rmSync(join(lab.folder, "state"), { recursive: true });
      await lab.command("start");
      const run = lab.spawnUp();
      await waitForOutput(run, /waiting for .*apps-c1/);
      await lab.fault("apps-c1", "mend");
      const { exitCode, all } = await run;
      expect(exitCode, all).toBe(0);
      expect(await records()).toBe(before);
    },
  );
});
