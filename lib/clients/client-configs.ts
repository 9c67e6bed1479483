/** Reads the credentials in a user's talosconfig or kubeconfig. */

import { existsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { createSecureContext } from "node:tls";
import { UserError } from "../util/errors.ts";
import { readArgument } from "../util/files.ts";
import { registerSecrets } from "../util/redact.ts";
import { valueAt } from "../util/values.ts";
import { parseYaml } from "../util/yaml.ts";
import type { Credentials } from "./credentials.ts";
import type { KubernetesLogin } from "./kubernetes/client.ts";
import { tlsOptionsOf } from "./net/sockets.ts";
import { findPostQuantumProblem } from "./talos/ca.ts";

function readConfig(file: string, option: string): unknown {
  if (!existsSync(file)) throw new UserError(`${file} does not exist. Add ${option} <file>`);
  return parseYaml(file, readArgument(file), { secret: true, asText: true });
}

/**
 * Reads the credentials of a talosconfig's current context.
 *
 * @throws {UserError} If the file is missing, or the context has no client certificate, or a CA
 *   that phoebe cannot work with.
 */
export function readTalosconfigFile(file: string): Credentials {
  const content = readConfig(file, "--talosconfig");
  const context = String(valueAt(content, "context") ?? "");
  if (!context) throw new UserError(`${file} is not a talosconfig, or it has no current context.`);
  const { ca, crt, key } = (valueAt(content, "contexts", context) ?? {}) as Partial<Credentials>;
  if (!ca || !crt || !key)
    throw new UserError(`The context ${context} in ${file} has no client certificate.`);
  const problem = findPostQuantumProblem(ca);
  if (problem) throw new UserError(`${file}: ${problem}.`);
  return { ca, crt, key };
}

/**
 * Reads the client certificate or the token of a kubeconfig's current context.
 *
 * @throws {UserError} If the file is missing, or the context has neither.
 */
export function readKubeconfigFile(file: string): KubernetesLogin {
  const content = readConfig(file, "--kubeconfig");
  const entry = (kind: string, name: unknown) => {
    const list = [valueAt(content, `${kind}s`)].flat();
    const found = list.find((each) => valueAt(each, "name") === name);
    if (name && !found) throw new UserError(`${file} has no ${kind} with the name ${name}.`);
    return valueAt(found, kind);
  };
  const name = valueAt(content, "current-context");
  if (!name) {
    throw new UserError(
      `${file} is not a kubeconfig, or it has no current context.\n` +
        "Select one with kubectl config use-context.",
    );
  }
  const [cluster, user] = ["cluster", "user"].map((kind) =>
    entry(kind, valueAt(entry("context", name), kind)),
  );
  const readFile = (path: unknown) =>
    path ? readArgument(resolve(dirname(file), String(path))) : "";
  const pem = (owner: unknown, key: string) =>
    String(
      valueAt(owner, `${key}-data`) ??
        Buffer.from(readFile(valueAt(owner, key))).toString("base64"),
    );
  const login = {
    ca: pem(cluster, "certificate-authority"),
    crt: pem(user, "client-certificate"),
    key: pem(user, "client-key"),
    token: String(valueAt(user, "token") ?? readFile(valueAt(user, "tokenFile"))).trim(),
  };
  if (!login.ca || !(login.token || (login.crt && login.key))) {
    throw new UserError(
      `The current context of ${file} needs a CA, and a client certificate or a token.\n` +
        "phoebe runs no login plugin.",
    );
  }
  registerSecrets([login.token, login.key].filter(Boolean));
  return assertUsable(file, login);
}

/** @throws {UserError} If a certificate or the key cannot be decoded. */
export function assertUsable<T extends Credentials>(file: string, credentials: T): T {
  try {
    createSecureContext(tlsOptionsOf(credentials));
    return credentials;
  } catch {
    throw new UserError(`${file} has a damaged certificate or key. Issue the file again.`);
  }
}
