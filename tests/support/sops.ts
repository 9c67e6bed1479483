/** SOPS for tests: the real program if it and age are installed, and otherwise a model of it. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { quote } from "../../lab/shell.ts";
import { project } from "./project.ts";

const [sops, keygen] = ["sops", "age-keygen"].map((name) =>
  (process.env.PATH ?? "")
    .split(delimiter)
    .map((folder) => join(folder, name))
    .find(existsSync),
);
const command =
  sops && keygen ? [sops] : [process.execPath, join(import.meta.dirname, "sops-model.ts")];

/** For the names of tests, so that a report shows what ran. */
export const sopsName = sops && keygen ? "real SOPS" : "a model of SOPS";

/** An age key. */
export interface Key {
  readonly recipient: string;
  readonly identity: string;
}

/** Generates a key. */
export function newKey(): Key {
  const name = randomUUID();
  if (!(sops && keygen)) return { recipient: name, identity: name };
  const identity = execFileSync(keygen, { encoding: "utf8", stdio: "pipe" });
  return { recipient: /age1\w+/.exec(identity)?.[0] ?? "", identity };
}

/** Returns a shell script that runs SOPS with only these keys. */
export const sopsWith = (...keys: Key[]) =>
  `SOPS_AGE_KEY=${quote(keys.map(({ identity }) => identity).join("\n"))} ` +
  `exec ${command.map(quote).join(" ")} "$@"`;

/** Encrypts the fields that match a regular expression, so that each of the keys can read them. */
export function encrypt(content: object, keys: Key[], fields = "."): string {
  const rule = { key_groups: [{ age: keys.map((key) => key.recipient) }], encrypted_regex: fields };
  const cwd = project({
    rules: JSON.stringify({ creation_rules: [rule] }),
    "plain.yaml": JSON.stringify(content),
  });
  const args = ["-c", sopsWith(), "sops", "--config", "rules", "--encrypt", "plain.yaml"];
  return execFileSync("sh", args, { cwd, encoding: "utf8" });
}
