import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { parseDocument, stringify } from "yaml";
import { copiesOfApps } from "../apps.ts";
import { writeWhole } from "../charts.ts";
import { UserError } from "../errors.ts";
import { readStackFile } from "../load.ts";
import type { Node } from "../schema.ts";
import { isReference, valuesFile } from "../secrets.ts";
import { parseYaml, valueAt } from "../yaml.ts";
import type { Imported } from "./stack.ts";

const newStackFile = "# yaml-language-server: $schema=./phoebe.schema.json\nconfig: {}\n";

/**
 * Writes a stack. What an earlier run wrote is replaced, and git shows what is different.
 * `release` is the name of Cilium's, if the stack is to have it. It has no other apps.
 */
export function writeStack(
  root: string,
  name: string,
  { stack, files, bundle, values }: Imported,
  release?: string,
): void {
  const [stackFile, folder] = [`Pulumi.${name}.yaml`, `stacks/${name}`];
  const isNew = !existsSync(join(root, stackFile));
  const before = isNew ? {} : readStackFile(root, stackFile);
  if (before.clusterName && before.clusterName !== stack.clusterName)
    throw new UserError(
      `${stackFile} is the stack of ${before.clusterName}. Choose another name: --stack <name>`,
    );
  assertInGit(root, [stackFile, folder]);

  const path = (file: string) => join(root, folder, file);
  // Git ignores the secrets, and could not bring them back.
  const kept = path("talsecret.yaml");
  const id = existsSync(kept)
    ? valueAt(parseYaml(kept, readFileSync(kept, "utf8"), { secret: true }), "cluster", "id")
    : undefined;
  if (typeof id === "string" && !isReference(id) && id !== bundle.cluster.id)
    throw new UserError(
      `${folder}/talsecret.yaml has the secrets of another cluster. Choose another name: --stack <name>`,
    );
  for (const part of ["patches", "schematics"])
    rmSync(path(part), { recursive: true, force: true });
  mkdirSync(path("patches"), { recursive: true });
  writeFileSync(path(".gitignore"), `/talsecret.yaml\n/${valuesFile}\n`);
  const secrets = [
    // Once they are kept elsewhere they stay there.
    ...((before.secrets ?? stack.secrets) === stack.secrets && !isReference(id)
      ? [["talsecret.yaml", stringify(bundle)] as const]
      : []),
    ...(values.size > 0
      ? [[valuesFile, `${JSON.stringify(Object.fromEntries(values), undefined, 2)}\n`] as const]
      : []),
  ];
  for (const [file, text] of secrets) {
    rmSync(path(file), { force: true }); // its mode would stay
    writeFileSync(path(file), text, { mode: 0o600 });
  }
  for (const [file, text] of [...files, ...(release ? ciliumFiles(root, release) : [])]) {
    mkdirSync(dirname(path(file)), { recursive: true });
    writeFileSync(path(file), text);
  }

  // What no machine config says is the owner's, and comments stay where nothing changed.
  const document = parseDocument(
    isNew ? newStackFile : readFileSync(join(root, stackFile), "utf8"),
  );
  Object.assign(document.get("config") as object, { flow: false });
  const known = new Map(((before.nodes ?? []) as Node[]).map((node) => [node.hostname, node]));
  const nodes = (stack.nodes as Node[]).map((node) => ({ ...known.get(node.hostname), ...node }));
  const apps = isNew ? { apps: release ? `${folder}/apps` : [] } : {};
  for (const [key, value] of Object.entries({ ...stack, ...apps, nodes })) {
    const isOwners = key === "secrets" && before[key] !== undefined;
    if (!isOwners && !isDeepStrictEqual(before[key], value))
      document.setIn(["config", `phoebe:${key}`], document.createNode(value));
  }
  writeWhole(join(root, stackFile), document.toString({ lineWidth: 0 }));
}

/** Nothing is replaced that git could not bring back. */
function assertInGit(root: string, paths: readonly string[]): void {
  const written = paths.filter((path) => existsSync(join(root, path)));
  const { status, stdout } = spawnSync("git", ["status", "--porcelain", "--", ...written], {
    cwd: root,
    encoding: "utf8",
  });
  const isKnown =
    status === 0 && stdout.split("\n").every((line) => line === "" || line[1] === " ");
  if (written.length > 0 && !isKnown)
    throw new UserError(
      `${written.join(" and ")} would be replaced, and git does not have them as they are: git add ${written.join(" ")}`,
    );
}

/** The project's Cilium as a release that is left as it runs. */
const ciliumFiles = (root: string, release: string) =>
  copiesOfApps(root, "apps/kube-system/cilium/{release,values}.yaml").map(
    ([path, text]): [path: string, text: string] => [
      path.replace("kube-system/cilium", release),
      text.replace("lifecycle: managed", "lifecycle: bootstrap"),
    ],
  );
