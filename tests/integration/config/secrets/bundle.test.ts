/**
 * `project` creates a talsecret.yaml with the content `secretsFile`: a Talos secrets bundle in
 * which every value is a 1Password reference, `op://vault/item/<name>`.
 */

import { X509Certificate } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Document, stringify } from "yaml";
import { openStack, readStack } from "../../../../lib/config/load.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import {
  assertSecretsUnshared,
  bundleValues,
  openSecrets,
  readSecretsFile,
} from "../../../../lib/config/secrets/bundle.ts";
import { redact, resetFilter } from "../../../../lib/util/redact.ts";
import { useFakeSops } from "../../../support/fake-secret-stores.ts";
import { defaultSettings, git, project, secretsFile } from "../../../support/project.ts";
import { encrypted } from "../../../unit/config/secrets/bundle.fixtures.ts";

const plainBundle = await generateSecrets("v1.6");

describe("reading secrets", () => {
  test("references in the bundle and in patches are resolved together", async () => {
    const root = project();
    const patchReferences = [
      { reference: "op://vault/other/field", file: "patches/a.yaml", where: "patches/a.yaml:1: a" },
    ];
    const stored = Object.fromEntries(
      [...secretsFile.matchAll(/op:\S+/g)]
        .map(([reference]) => [reference, storedValue(reference)])
        .concat([["op://vault/other/field", "more"]]),
    );
    writeFileSync(join(root, "values.json"), JSON.stringify(stored));
    const opened = await openSecrets(root, "talsecret.yaml", patchReferences, "values.json");
    expect(opened.bundle.certs.os).toEqual(plainBundle.certs.os);
    expect(opened.values.get("op://vault/other/field")).toBe("more");
  });

  test("a command can print the bundle", async () => {
    const root = project({
      "talsecret.yaml": undefined,
      "secrets.json": JSON.stringify(plainBundle),
    });
    expect((await openSecrets(root, { command: ["cat", "secrets.json"] }, [])).bundle).toEqual(
      plainBundle,
    );
    await expect(openSecrets(root, { command: ["cat", "nowhere.json"] }, [])).rejects.toThrow(
      /secrets.command: "cat": exited with 1: .*No such file/,
    );
  });

  test("a string with a space is a file name, and is never run", async () => {
    const root = project({ "my secrets.yaml": stringify(plainBundle) });
    await expect(openSecrets(root, "touch ran", [])).rejects.toThrow(
      /there is no such file.*#take-the-secrets-from-a-node/,
    );
    expect(existsSync(join(root, "ran"))).toBe(false);
    expect((await openSecrets(root, "my secrets.yaml", [])).bundle).toEqual(plainBundle);
  });

  test("a command's arguments are not interpreted by a shell", async () => {
    const root = project({ "a; $(b)": stringify(plainBundle) });
    expect((await openSecrets(root, { command: ["cat", "a; $(b)"] }, [])).bundle).toEqual(
      plainBundle,
    );
  });

  test("validation does not run the command", async () => {
    const root = project();
    await readStack(root, "Pulumi.home.yaml", {
      ...defaultSettings,
      secrets: { command: ["touch", "ran"] },
    });
    expect(existsSync(join(root, "ran"))).toBe(false);
  });

  test("PHOEBE_ALLOWED_SECRETS_COMMAND prevents any other command from running", async () => {
    const root = project({ "s.yaml": stringify(plainBundle) });
    vi.stubEnv("PHOEBE_ALLOWED_SECRETS_COMMAND", "[cat, s.yaml]");
    onTestFinished(() => void vi.unstubAllEnvs());
    await expect(openSecrets(root, { command: ["touch", "ran"] }, [])).rejects.toThrow("not run");
    expect(existsSync(join(root, "ran"))).toBe(false);
    expect((await openSecrets(root, { command: ["cat", "s.yaml"] }, [])).bundle).toEqual(
      plainBundle,
    );
  });

  test("SOPS decrypts the bundle, patches and manifests", async () => {
    const secret = {
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "a" },
      data: { a: "aHVudGVyMw==" },
    };
    const root = project({
      ...encrypted("talsecret.yaml", plainBundle),
      ...encrypted(
        "patches/global/env.yaml",
        { machine: { env: { TOKEN: "hunter2", PLAIN: "a" } } },
        /TOKEN/,
      ),
      ...encrypted("apps/web/manifests/a.yaml", secret, /^data/),
    });
    useFakeSops(root);
    const stack = await readStack(root, "Pulumi.home.yaml", defaultSettings);
    expect(JSON.stringify([...stack.configs, ...stack.manifests])).not.toMatch(
      /hunter2|aHVudGVyMw/,
    );
    const { bundle, secretConfigs, manifests } = await openStack(root, stack, { charts: false });
    expect(bundle).toEqual(plainBundle);
    expect(secretConfigs.get("w1")).toMatch(/TOKEN: "?hunter2"?\n/);
    expect(manifests[0]?.objects[0]?.data).toEqual({ a: "aHVudGVyMw==" });
  });

  test("a syntax error in what SOPS prints does not reveal the text", async () => {
    const root = project({
      ...encrypted("s.yaml", plainBundle),
      "s.yaml.decrypted": "a: |hunter2",
    });
    useFakeSops(root);
    const error = await openSecrets(root, "s.yaml", []).catch(String);
    expect(error).toContain("is not valid YAML");
    expect(error).not.toContain("hunter2");
  });
});

/** Returns the value in `plainBundle` that a reference in `secretsFile` stands for. */
function storedValue(reference: string): string {
  const name = reference.split("/").at(-1) ?? "";
  const [group = "", part = ""] = name.split(".");
  const { cluster, secrets, trustdinfo, certs } = plainBundle;
  const valuesByName: Record<string, string | undefined> = {
    id: cluster.id,
    secret: cluster.secret,
    bootstraptoken: secrets.bootstraptoken,
    secretbox: secrets.secretboxencryptionsecret,
    token: trustdinfo.token,
    serviceaccount: certs.k8sserviceaccount.key,
  };
  return (
    valuesByName[name] ?? (certs as Record<string, Record<string, string>>)[group]?.[part] ?? ""
  );
}

test("a SOPS file may have the line endings of a Windows checkout", () => {
  const text = encrypted("s.yaml", plainBundle)["s.yaml"]?.replaceAll("\n", "\r\n");
  expect(readSecretsFile(project({ "s.yaml": text }), "s.yaml").text).not.toContain("recipient");
});

test("errors in a secrets file do not reveal its values", () => {
  const wrong = stringify({
    ...plainBundle,
    hunter2: "hunter3",
    trustdinfo: { token: ["hunter4"] },
  });
  const read = () => readSecretsFile(project({ "talsecret.yaml": wrong }), "talsecret.yaml");
  expect(read).toThrow(/trustdinfo.token: expected a string/);
  expect(read).not.toThrow(/hunter/);
  expect(() =>
    readSecretsFile(project({ "talsecret.yaml": "a: hunter2: b" }), "talsecret.yaml"),
  ).not.toThrow(/hunter/);
});

test("validating a secrets file gives its plaintext to the filter, but not its references", () => {
  const reference = "op://vault/item/token";
  const text = stringify({ ...plainBundle, trustdinfo: { token: reference } });
  resetFilter();
  readSecretsFile(project({ "talsecret.yaml": text }), "talsecret.yaml");
  expect(redact(`${plainBundle.certs.os.key} ${reference}`)).toBe(`(redacted) ${reference}`);
});

test("the filter gets a command's secrets, and the secret half of a token", async () => {
  const root = project({ "s.yaml": stringify(plainBundle) });
  const [, half] = plainBundle.secrets.bootstraptoken.split(".");
  resetFilter();
  await openSecrets(root, { command: ["cat", "s.yaml"] }, []);
  expect(redact(`${plainBundle.certs.os.key} ${half}`)).toBe("(redacted) (redacted)");
});

test("a key that does not belong to its certificate is refused", async () => {
  const mixed = {
    ...plainBundle,
    certs: {
      ...plainBundle.certs,
      os: { crt: plainBundle.certs.os.crt, key: plainBundle.certs.etcd.key },
    },
  };
  const root = project({ "secrets.json": JSON.stringify(mixed) });
  await expect(openSecrets(root, { command: ["cat", "secrets.json"] }, [])).rejects.toThrow(
    "certs.os: the key does not belong to the certificate",
  );
});

test("an expired CA is refused", () => {
  const root = project({ "s.yaml": stringify(plainBundle) });
  const expiry = new X509Certificate(atob(plainBundle.certs.os.crt)).validToDate;
  onTestFinished(() => void vi.useRealTimers());

  vi.setSystemTime(expiry.getTime() - 3_600_000);
  expect(() => readSecretsFile(root, "s.yaml")).not.toThrow();
  vi.setSystemTime(expiry.getTime() + 1000);
  expect(() => readSecretsFile(root, "s.yaml")).toThrow("certs.os: expired on");
});

describe("the form of each value", () => {
  const open = (bundle: object) =>
    openSecrets(project({ "s.json": JSON.stringify(bundle) }), { command: ["cat", "s.json"] }, []);
  const withValue = (key: string, value: string) => {
    const document = new Document(plainBundle);
    document.setIn(key.split("."), value);
    return document.toJS();
  };
  const keys = [...bundleValues(plainBundle).map(([key]) => key), "secrets.aescbcencryptionsecret"];

  test.each(keys.filter((key) => key !== "cluster.id"))("is checked for %s", async (key) => {
    for (const value of ["TODO", btoa("hunter2")]) {
      const error = await open(withValue(key, value)).catch(String);
      expect(error).toContain(`one problem\n  ${key}: expected`);
      expect(error).not.toContain(value);
    }
  });

  test("is checked offline, and all problems are reported together", () => {
    const secrets = { bootstraptoken: "TODO", secretboxencryptionsecret: "short" };
    const root = project({ "talsecret.yaml": stringify({ ...plainBundle, secrets }) });
    expect(() => readSecretsFile(root, "talsecret.yaml")).toThrow("2 problems");
  });

  // v1.2 has an AES-CBC key and an ECDSA service account key, and v1.14 has neither.
  test.each(["v1.2", "v1.14"])("is accepted as Talos %s generates it", async (version) => {
    const bundle = await generateSecrets(version);
    expect((await open(bundle)).bundle).toEqual(bundle);
  });

  test.each([
    ["cluster.id", `${"-_".repeat(21)}A=`],
    ["trustdinfo.token", "3d1c9a0e-6a51-4f0b-9d43-0c6a1f1b7e52"],
    ["certs.os.key", plainBundle.certs.os.key.replace(/.{64}/g, "$&\n")],
  ])("is accepted for a %s that Talos can use", async (key, value) => {
    await expect(open(withValue(key, value))).resolves.toBeDefined();
  });
});

describe("two stacks with the same secrets are refused", () => {
  const stack = (secrets?: string) =>
    `config:\n  phoebe:clusterName: x\n${secrets ? `  phoebe:secrets: ${secrets}\n` : ""}`;

  test("unless their references or encrypted values differ", async () => {
    const files = { "Pulumi.a.yaml": stack("talsecret.yaml"), "Pulumi.b.yaml": stack("b.yaml") };
    assertSecretsUnshared(
      project({ ...files, "b.yaml": secretsFile.replaceAll("item", "other") }),
      "Pulumi.b.yaml",
      "b.yaml",
    );
    const sameRecipient = {
      ...encrypted("talsecret.yaml", plainBundle),
      ...encrypted("b.yaml", await generateSecrets("v1.6")),
    };
    assertSecretsUnshared(project({ ...files, ...sameRecipient }), "Pulumi.b.yaml", "b.yaml");
  });
});

test("validation only warns if a git-ignored secrets file is missing, as in CI", async () => {
  const root = project({ "talsecret.yaml": undefined, ".gitignore": "/talsecret.yaml\n" });
  await expect(readStack(root, "Pulumi.home.yaml", defaultSettings)).rejects.toThrow(
    "there is no such file",
  );
  git(root, "init", "--quiet");
  const { warnings } = await readStack(root, "Pulumi.home.yaml", defaultSettings);
  expect(warnings).toEqual([expect.stringContaining("talsecret.yaml: is not on this computer")]);
  await expect(openSecrets(root, "talsecret.yaml", [])).rejects.toThrow("copy it from your backup");
});
