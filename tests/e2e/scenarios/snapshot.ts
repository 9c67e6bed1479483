/** `npm run lab -- --snapshot` restores a cluster's data, and `pulumi up` adopts the result. */
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { expect } from "vitest";
import { Lab, root, step } from "../lab.ts";
import { copyRepository } from "../repository.ts";

const bookCrd = (conversion: object) => ({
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
/** An admission webhook whose Service does not exist. While it is active, all writes fail. */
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

/** Adds data to a cluster with the worker life-w1, and returns the path of its snapshot. */
export function takeSnapshot(source: Lab): Promise<string> {
  const books = Array.from({ length: 25 }, (_, index) => ({
    apiVersion: "example.org/v1",
    kind: "Book",
    metadata: { name: `book-${index}`, namespace: "default" },
  }));
  return step("backs up custom resources, a Secret and webhooks", async () => {
    await source.kubectl("label", "node", "life-w1", "disk=fast");
    await source.applyCrds(bookCrd({ strategy: "None" }));
    await source.apply(...books, {
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "kept", namespace: "default" },
      stringData: { a: "b" },
    });
    const service = { service: { name: "converter", namespace: "default" } };
    await source.apply(
      bookCrd({
        strategy: "Webhook",
        webhook: { clientConfig: service, conversionReviewVersions: ["v1"] },
      }),
    );
    await source.apply(webhook);
    const path = resolve(root, (await source.run("phoebe", "backup")).trim());
    await source.kubectl("delete", "validatingwebhookconfiguration", "strict");
    await source.kubectl("delete", "books.v1.example.org", "book-3", "--namespace=default");
    return path;
  });
}

/** Starts a lab again from the result of {@link takeSnapshot}. */
export async function rewind(source: Lab, snapshot: string): Promise<void> {
  await step("rewinds the lab to its own snapshot", async () => {
    await source.command("start", "--snapshot", snapshot);
    expect(
      (await source.kubectl("get", "books.v1.example.org", "--namespace=default", "--output=name"))
        .trim()
        .split("\n"),
    ).toHaveLength(25);
  });
}

/**
 * Restores the result of {@link takeSnapshot} in another clone of this repository.
 *
 * @param source - It must be stopped, because the new lab has the same addresses.
 * @param settings - The stack settings of `source`.
 */
export async function restoreInClone(
  source: Lab,
  settings: object,
  snapshot: string,
): Promise<void> {
  const checkout = await copyRepository();
  const [file, rightSecrets, wrongSecrets] = [
    "kept.db",
    ".lab/own.yaml",
    ".lab/other.yaml",
  ] as const;
  writeFileSync(join(checkout, file), "no snapshot");
  cpSync(join(source.folder, "talsecret.lab.yaml"), join(checkout, rightSecrets));
  await source.run("talosctl", "gen", "secrets", "--output-file", join(checkout, wrongSecrets));
  const restoreWith = (secrets: string) =>
    Lab.start(
      "restored",
      { ...settings, secrets },
      { snapshot: join(checkout, file), project: checkout },
    );
  await step("refuses a damaged file", () =>
    expect(restoreWith(rightSecrets)).rejects.toThrow(/kept\.db cannot be restored/),
  );
  cpSync(snapshot, join(checkout, file));
  await step("refuses another cluster's encryption key", () =>
    expect(restoreWith(wrongSecrets)).rejects.toThrow(/encrypted with another key/),
  );
  // A database file copied from a node has no checksum at its end.
  writeFileSync(join(checkout, file), readFileSync(snapshot).subarray(0, -32));
  const lab = await step("restores a database file", () => restoreWith(rightSecrets));
  await step("adopts the cluster", async () => {
    await lab.up();
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ "life-c1": "Ready", "life-w1": "Ready" });
    expect(await lab.kubectl("get", "nodes", "--selector=disk=fast", "--output=name")).toBe(
      "node/life-w1",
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
    ).toBe(btoa("b"));
  });
}
