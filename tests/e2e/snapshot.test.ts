/** `phoebe lab --snapshot` restores a cluster's data, and an upgrade runs on top of it. */
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { Lab, nodes, root, step } from "./lab.ts";
import { copyRepository } from "./repository.ts";

const definition = (conversion: object) => ({
  apiVersion: "apiextensions.k8s.io/v1",
  kind: "CustomResourceDefinition",
  metadata: { name: "books.example.org" },
  spec: {
    group: "example.org",
    scope: "Namespaced",
    names: { kind: "Book", plural: "books", singular: "book" },
    conversion,
    versions: ["v1", "v2"].map((name) => ({
      name,
      served: true,
      storage: name === "v1",
      schema: { openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true } },
    })),
  },
});
/** Its Service does not exist, so calling it would reject every request. */
const webhook = {
  apiVersion: "admissionregistration.k8s.io/v1",
  kind: "ValidatingWebhookConfiguration",
  metadata: { name: "strict" },
  webhooks: [
    {
      name: "strict.example.org",
      sideEffects: "None",
      admissionReviewVersions: ["v1"],
      failurePolicy: "Fail",
      clientConfig: { service: { name: "strict", namespace: "default" } },
      rules: [{ apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*/*"] }],
    },
  ],
};

test("a snapshot is restored in a lab of another clone", async () => {
  const older = { talosVersion: "v1.14.1", kubernetesVersion: "v1.36.3" };
  const set = {
    ...older,
    endpoint: "https://10.156.0.11:6443",
    nodes: nodes("back", "10.156.0", 1, 1),
  };
  const source = await Lab.start("snapshot", set);
  await source.up();
  await source.writeCredentials();
  const books = Array.from({ length: 25 }, (_, index) => ({
    apiVersion: "example.org/v1",
    kind: "Book",
    metadata: { name: `book-${index}`, namespace: "default" },
  }));
  const apply = async (...objects: object[]) => {
    source.write("objects.yaml", objects.map((object) => stringify(object)).join("---\n"));
    await source.kubectl("apply", "--filename", source.path("objects.yaml"));
  };
  const snapshot = await step("backs up custom resources, a Secret and webhooks", async () => {
    await source.kubectl("label", "node", "back-w1", "disk=fast");
    await apply(definition({ strategy: "None" }));
    await source.kubectl("wait", "--for=condition=Established", "crd/books.example.org");
    await apply(...books, {
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "kept", namespace: "default" },
      stringData: { a: "b" },
    });
    const service = { service: { name: "converter", namespace: "default" } };
    await apply(
      definition({
        strategy: "Webhook",
        webhook: { clientConfig: service, conversionReviewVersions: ["v1"] },
      }),
    );
    await apply(webhook);
    const taken = join(root, (await source.run("phoebe", "backup")).trim());
    await source.kubectl("delete", "validatingwebhookconfiguration", "strict");
    await source.kubectl("delete", "books.v1.example.org", "book-3", "--namespace=default");
    return taken;
  });
  await step("rewinds the lab to its own snapshot", async () => {
    await source.command("start", "--snapshot", snapshot);
    expect(
      (await source.kubectl("get", "books.v1.example.org", "--namespace=default", "--output=name"))
        .trim()
        .split("\n"),
    ).toHaveLength(25);
  });
  await source.stop();

  const checkout = await copyRepository();
  const [file, key, otherKey] = ["kept.db", ".lab/own.yaml", ".lab/other.yaml"] as const;
  writeFileSync(join(checkout, file), "no snapshot");
  cpSync(join(source.folder, "talsecret.lab.yaml"), join(checkout, key));
  await source.run("talosctl", "gen", "secrets", "--output-file", join(checkout, otherKey));
  const restored = (secrets: string) =>
    Lab.start(
      "restored",
      { ...set, secrets },
      { snapshot: join(checkout, file), project: checkout },
    );
  await step("refuses a damaged file", () =>
    expect(restored(key)).rejects.toThrow(/kept\.db cannot be restored/),
  );
  cpSync(snapshot, join(checkout, file));
  await step("refuses another cluster's encryption key", () =>
    expect(restored(otherKey)).rejects.toThrow(/encrypted with another key/),
  );
  // A database file copied from a node has no checksum at its end.
  writeFileSync(join(checkout, file), readFileSync(snapshot).subarray(0, -32));
  const lab = await step("restores a database file", () => restored(key));
  await step("adopts the cluster and upgrades Kubernetes", async () => {
    await lab.configure({ kubernetesVersion: "v1.37.3" });
    await lab.up();
    await lab.writeCredentials();
  });
  expect(await lab.nodeStatuses()).toEqual({ "back-c1": "Ready", "back-w1": "Ready" });
  expect(await lab.kubectl("get", "nodes", "--selector=disk=fast", "--output=name")).toBe(
    "node/back-w1",
  );
  expect(
    (await lab.kubectl("get", "books.v2.example.org", "--namespace=default", "--output=name"))
      .trim()
      .split("\n"),
  ).toHaveLength(25);
  expect(
    await lab.kubectl(
      "get",
      "secret",
      "kept",
      "--namespace=default",
      "--output=jsonpath={.data.a}",
    ),
  ).toBe("Yg==");
  await lab.expectNoChanges();
});
