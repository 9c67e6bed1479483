/** The cluster's keys as a secret of the stack's config. */
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { readSettingsOffline } from "../../../../lib/config/resolve-settings.ts";
import {
  assertBundleEncrypted,
  assertSecretsUnshared,
  openSecrets,
} from "../../../../lib/config/secrets/bundle.ts";
import { secureValuesIn } from "../../../../lib/config/settings.ts";
import { project, stackFile } from "../../../support/project.ts";

const file = "Pulumi.home.yaml";
const source = { bundle: "cluster: { id: a, secret: the-cluster-secret }" };
const encrypted = (secure: string) => stackFile({ secrets: { bundle: { secure } } });
const withoutSecret = (text: string) => new RegExp(`^(?!.*the-cluster-secret).*${text}`, "s");

test("a stack file that has them in plain text is refused", () => {
  const check = (text: string) => assertBundleEncrypted(project({ [file]: text }), file, source);
  expect(() => check(stackFile({ secrets: source }))).toThrow(withoutSecret("in plain text"));
  expect(() => check(encrypted("v1:a"))).not.toThrow();
});

test("a copy of the stack file is refused", () => {
  const check = (other: string) => {
    const root = project({ [file]: encrypted("v1:a"), "Pulumi.copy.yaml": encrypted(other) });
    assertSecretsUnshared(root, file, source);
  };
  expect(() => check("v1:a")).toThrow(withoutSecret("has the same secrets"));
  expect(() => check("v1:b")).not.toThrow();
});

test("an incomplete bundle is refused without being quoted", async () => {
  await expect(openSecrets(project(), source, [])).rejects.toThrow(withoutSecret("secrets.bundle"));
});

test("the stack can be validated without decrypting them", () => {
  const { settings, warning } = readSettingsOffline(file, project({ [file]: encrypted("v1:a") }));
  expect(() => parseCluster(settings)).not.toThrow();
  expect(warning).toContain("secrets.bundle");
});

test("they are not among the secure values, which every step gets", () => {
  expect(secureValuesIn({ secrets: source, clusterName: "hidden" }, undefined)).toEqual(["hidden"]);
});
