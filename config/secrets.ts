import { spawnSync } from "node:child_process";
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { z } from "zod";
import { runProgram } from "../clients/process.ts";
import { ConfigError, type Problem, parseWith, UserError } from "./errors.ts";
import type { Answers } from "./onepassword.ts";
import { type SecretsSource, secretsSourceOf, typed } from "./schema.ts";
import { runSecretsCommand } from "./secrets-command.ts";
import { isMapping, parseDocuments, parseYaml, replaceScalars } from "./yaml.ts";

/**
 * The cluster's secrets, in the format of `talosctl gen secrets`. Values are plain, or references.
 * `phoebe:secrets` names the file, or a command that prints it.
 */
const value = z.string({ error: "expected a text" }).trim().min(1, { error: "is empty" });
const pair = z.strictObject({ crt: value, key: value }, { error: "expected crt and key" });
export const bundleSchema = z.strictObject({
  cluster: z.strictObject({ id: value, secret: value }),
  secrets: z
    .strictObject({
      bootstraptoken: value,
      secretboxencryptionsecret: value.optional(),
      aescbcencryptionsecret: value.optional(),
    })
    .refine((keys) => keys.secretboxencryptionsecret ?? keys.aescbcencryptionsecret, {
      path: ["secretboxencryptionsecret"],
      error: "expected the key by which Kubernetes encrypts its Secrets",
    }),
  trustdinfo: z.strictObject({ token: value }),
  certs: z.strictObject({
    etcd: pair,
    k8s: pair,
    k8saggregator: pair,
    k8sserviceaccount: z.strictObject({ key: value }),
    os: pair,
  }),
});

export type Bundle = z.output<typeof bundleSchema>;

/** The values of a bundle by their keys, such as `certs.os.key`. */
export function bundleValues(bundle: Bundle): [key: string, value: string][] {
  const walk = (node: unknown, path: string): [string, string][] => {
    if (typeof node === "string") return [[path, node]];
    return Object.entries(node as object).flatMap(([key, member]) =>
      walk(member, path ? `${path}.${key}` : key),
    );
  };
  return walk(bundle, "");
}

/** Certificates and the cluster's ID are public. */
const isPublic = (key: string) => key === "cluster.id" || key.endsWith(".crt");

/** What SOPS makes of a text. */
const isEncrypted = (text: unknown): text is string =>
  typeof text === "string" && text.startsWith("ENC[AES256_GCM,");

/** Whether a text stands for a secret: op://… for one in 1Password, ENC[…] for one that SOPS encrypted in that place. */
export const isReference = (text: unknown): text is string =>
  isEncrypted(text) || (typeof text === "string" && text.startsWith("op://"));

/** A YAML text without what SOPS writes at the end of each document. Lines keep their numbers. */
export function withoutSopsMetadata(text: string): string {
  return text.replace(/^sops:\n(?:[ \t].*\n?|\n)*/gm, (block) =>
    block.includes(" mac: ENC[") ? block.replace(/.+/g, "") : block,
  );
}

/** Reads and validates a secrets file, without resolving its references. */
export function readSecretsFile(root: string, setting: string): { file: string; text: string } {
  const path = resolve(root, setting);
  if (!existsSync(path)) {
    const repair = `there is no such file. For a new cluster: talosctl gen secrets -o ${setting}. For one that runs: docs/guides/import-a-cluster.md. To run a command: { command: [program, argument, …] }`;
    throw new ConfigError("configuration", [{ path: "secrets", value: setting, repair }]);
  }
  const text = withoutSopsMetadata(readFileSync(path, "utf8"));
  const content = parseYaml(setting, text, { secret: true });
  if (isReference(content)) return { file: setting, text };
  const bundle = parseWith(bundleSchema, content, setting, { secret: true });
  const plain = bundleValues(bundle).filter(
    ([key, written]) => !isPublic(key) && !isReference(written),
  );
  if (plain.length > 0 && !isIgnoredByGit(root, path)) {
    const repair =
      `holds secrets in plain text, and git does not ignore it. Add it to .gitignore, or keep the values in 1Password (phoebe secrets init). ` +
      "If it was ever committed, they are known";
    throw new ConfigError(setting, [{ path: "the file", repair }]);
  }
  return { file: setting, text };
}

/** Whether the secrets file is one that git ignores, so that a pull request is checked without it. */
export function isElsewhere(root: string, setting: string): boolean {
  return (
    !existsSync(join(root, setting)) &&
    spawnSync("git", ["check-ignore", "--quiet", "--", setting], { cwd: root }).status === 0
  );
}

/** A file outside of the repository, or without any, cannot be committed by mistake. */
function isIgnoredByGit(root: string, path: string): boolean {
  return spawnSync("git", ["check-ignore", "--quiet", path], { cwd: root }).status !== 1;
}

/**
 * Refuses two stacks with the same secrets: the second cluster would join the first one's etcd.
 * What would have to be opened first is not compared.
 */
export function assertOwnSecrets(root: string, stackFile: string, setting: SecretsSource): void {
  const own = fingerprint(root, setting);
  for (const other of readdirSync(root).filter(
    (name) => /^Pulumi\..+\.yaml$/.test(name) && name !== stackFile,
  )) {
    const { config } = (parseYaml(other, readFileSync(join(root, other), "utf8")) ?? {}) as {
      config?: Record<string, unknown>;
    };
    if (!isMapping(config)) continue;
    const its =
      config["phoebe:secrets"] ?? secretsSourceOf({ clusterName: config["phoebe:clusterName"] });
    const source = typeof its === "string" ? typed("secrets", its) : its;
    if (!fingerprint(root, source).some((mark) => own.includes(mark))) continue;
    const repair =
      `${other} has the same secrets, and two clusters with the same secrets join each other. ` +
      "Make new ones for the new cluster (talosctl gen secrets -o <file>) and name that file here";
    throw new ConfigError(stackFile, [{ path: "secrets", value: setting, repair }]);
  }
}

function fingerprint(root: string, setting: unknown): string[] {
  if (typeof setting !== "string") return [JSON.stringify(setting)];
  const path = join(root, setting);
  if (!existsSync(path)) return [setting];
  const marks = [setting];
  replaceScalars(withoutSopsMetadata(readFileSync(path, "utf8")), ({ value: text, isKey }) => {
    if (!isKey && text.length > 8) marks.push(text);
    return undefined;
  });
  return marks;
}

/** Values by their references. */
export type Values = ReadonlyMap<string, string>;

/** A reference, and where it stands. */
export interface Reference {
  readonly reference: string;
  readonly file: string;
  /** The file, line and key. */
  readonly where: string;
}

/** The references in a YAML text. Only whole values are filled in, so others are refused. */
export function referencesIn(file: string, text: string): Reference[] {
  const found: Reference[] = [];
  const problems: Problem[] = [];
  if (!/op:\/\/|ENC\[/.test(text)) return [];
  replaceScalars(text, (scalar) => {
    const { value: written, line, isKey } = scalar;
    if (!written.includes("op://") && !isEncrypted(written)) return undefined;
    const where = `${file}:${line}: ${scalar.path}`;
    const addsSecret =
      !/^(apiVersion|kind|metadata\b.*)$/.test(scalar.path) && written.endsWith(",type:str]");
    if (isEncrypted(written) && !addsSecret)
      problems.push({
        path: where,
        repair: "is encrypted, and is no secret. Encrypt the secrets alone: docs/security.md#sops",
      });
    else if (isEncrypted(written)) found.push({ reference: written, file, where });
    else if (isKey || !isReference(written))
      problems.push({
        path: where,
        repair: "op:// stands inside a longer text; a reference has to be the whole value",
      });
    else if (!/^op:\/\/[^/?]+(\/[^/?]+){2,3}(\?.*)?$/.test(written))
      problems.push({ path: where, repair: "expected op://<vault>/<item>/<field>" });
    else found.push({ reference: written, file, where });
    return undefined;
  });
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return found;
}

/** Words in the names of secrets. */
export const secretName =
  /pass(word|phrase)|secret|token|credential|(api|auth|private|shared|access|setup)_?key/i;

/** A key, a Secret, or a password in an address. */
const secretText = /PRIVATE KEY-----|^kind: Secret$|[?&]\w*token=|:\/\/[^\s/:@]+:[^\s/@]+@/im;

/** Warns of what looks secret in a YAML text, and is no reference. */
export function plainSecretsIn(file: string, text: string): Problem[] {
  const found: Problem[] = [];
  replaceScalars(text, ({ value: written, line, path, isKey }) => {
    // Some lists have texts such as TOKEN=abc.
    const [, name = path.split(".").at(-1) ?? "", content = written] =
      /^(\w+)=(.*)$/.exec(written) ?? [];
    const isNamedSo =
      (secretName.test(name) || name === "auth") &&
      !/^(|\/.*|<[\w.]+>|true|false|\d{1,5}[smh]?|.*\s.*)$/s.test(content);
    const decoded = written.startsWith("LS0t")
      ? Buffer.from(written, "base64").toString("utf8")
      : written;
    const repair =
      "looks secret, and previews, stack outputs and the state show it. Write a reference in its place: docs/security.md";
    if (!isKey && (isNamedSo || secretText.test(decoded)) && !isReference(written))
      found.push({ path: `${file}:${line}: ${path}`, repair });
    return undefined;
  });
  return found;
}

/**
 * Reads the secrets bundle and resolves further references, with at most one call to 1Password.
 *
 * @param secretValuesFile - A JSON file of values by reference, which replaces 1Password and SOPS.
 */
export async function openSecrets(
  root: string,
  setting: SecretsSource,
  others: readonly Reference[],
  secretValuesFile?: string,
): Promise<{ bundle: Bundle; values: Values }> {
  const { file, text } =
    typeof setting === "string"
      ? readSecretsFile(root, setting)
      : {
          file: "the output of the secrets command",
          text: runSecretsCommand(root, setting.command),
        };
  const folders = [
    dirname(file),
    ...others.flatMap((one) => /^(.+)\/patches\//.exec(one.file)?.[1] ?? []),
  ];
  const local = folders.map((folder) => join(root, folder, valuesFile)).find(existsSync);
  const references = [...referencesIn(file, text), ...others];
  const values = secretValuesFile
    ? readValuesFile(root, secretValuesFile, references)
    : await valuesOf(root, references, local);
  const content = parseYaml(
    file,
    replaceScalars(text, ({ value: written }) => values.get(written)),
    { secret: true },
  );
  const whole = isReference(parseYaml(file, text, { secret: true }))
    ? parseYaml(file, String(content), { secret: true })
    : content;
  const bundle = parseWith(bundleSchema, whole, file, { secret: true });
  const problems = bundleProblems(bundle);
  if (problems.length > 0) throw new ConfigError(file, problems);
  return { bundle, values };
}

/** Beside the patches: the secrets that an import took out of them, until their owner keeps them elsewhere. */
export const valuesFile = "patch-secrets.json";

/** Takes every value from one file, so that no secret store is asked. */
function readValuesFile(root: string, file: string, references: readonly Reference[]): Values {
  const path = resolve(root, file);
  if (!existsSync(path) || !isIgnoredByGit(root, path))
    throw new UserError(`phoebe:secretValuesFile: ${file} must exist, and git must ignore it.`);
  const content = parseYaml(file, readFileSync(path, "utf8"), { secret: true });
  const schema = z.record(z.string(), z.string());
  const values = new Map(Object.entries(parseWith(schema, content, file, { secret: true })));

  const problems = references
    .filter(({ reference }) => !values.has(reference))
    .map(({ reference, where }) => ({
      path: where,
      value: reference,
      repair: `is not in ${file}`,
    }));
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return values;
}

async function valuesOf(root: string, all: readonly Reference[], file = ""): Promise<Values> {
  const local = new Map(
    Object.entries(
      existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Record<string, string>) : {},
    ),
  );
  const references = all.filter(({ reference }) => !local.has(reference));
  if (references.length === 0) return local;
  const wanted = [...new Set(references.map(({ reference }) => reference))];
  const kept = wanted.filter((reference) => !isEncrypted(reference));
  const answers: Answers = new Map([
    ...(await decrypt(root, references)),
    ...(kept.length > 0 ? await (await import("./onepassword.ts")).read(kept) : []),
  ]);
  const problems = references.flatMap(({ reference, where }) => {
    const answer = answers.get(reference) ?? { problem: "was given no answer" };
    return "problem" in answer ? [{ path: where, value: reference, repair: answer.problem }] : [];
  });
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return new Map([
    ...local,
    ...[...answers].flatMap(([reference, answer]) =>
      "value" in answer ? [[reference, answer.value] as const] : [],
    ),
  ]);
}

/** Has SOPS open each file in which it encrypted something. */
async function decrypt(root: string, references: readonly Reference[]): Promise<Answers> {
  const files = new Set(
    references.filter(({ reference }) => isEncrypted(reference)).map(({ file }) => file),
  );
  const answers = new Map<string, { value: string }>();
  const compare = (written: unknown, opened: unknown): void => {
    if (isEncrypted(written)) answers.set(written, { value: String(opened) });
    else if (typeof written === "object" && written !== null)
      for (const [key, member] of Object.entries(written))
        compare(member, (opened as Record<string, unknown>)[key]);
  };
  for (const file of files) {
    const path = resolve(root, file);
    const opened = await runProgram("sops", ["--decrypt", path]).catch(({ message }: Error) => {
      const [, reason = message] = /: FAILED *- \|(.*) Recovery failed/.exec(message) ?? [];
      throw new UserError(`${file}: ${reason.replace(/[ |]+/g, " ").trim()}`);
    });
    compare(
      parseDocuments(file, withoutSopsMetadata(readFileSync(path, "utf8")), { secret: true }),
      parseDocuments(file, opened, { secret: true }),
    );
  }
  return answers;
}

/** What is wrong with the values of a bundle. No problem shows a value. */
function bundleProblems({ certs }: Bundle): Problem[] {
  return (["etcd", "k8s", "k8saggregator", "os"] as const).flatMap((name): Problem[] => {
    const { crt, key } = certs[name];
    const path = `certs.${name}`;
    let certificate: X509Certificate;
    try {
      certificate = new X509Certificate(Buffer.from(crt, "base64"));
      if (!certificate.checkPrivateKey(privateKey(key)))
        return [{ path, repair: "the key does not belong to the certificate" }];
    } catch {
      return [{ path, repair: "is not a certificate and its private key (PEM in base64)" }];
    }
    if (certificate.validToDate < new Date())
      return [{ path, repair: `expired on ${certificate.validToDate.toISOString().slice(0, 10)}` }];
    return [];
  });
}

/** Talos labels its keys "ED25519 PRIVATE KEY", which Node.js does not know. */
export function privateKey(base64: string) {
  return createPrivateKey(
    Buffer.from(base64, "base64").toString("utf8").replaceAll("ED25519 PRIVATE KEY", "PRIVATE KEY"),
  );
}
