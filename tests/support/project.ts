/** Temporary projects for tests, each with the files of a small, valid stack. */

import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { onTestFinished } from "vitest";
import { stringify } from "yaml";
import { toPulumiConfig } from "../../lib/config/settings.ts";

/** The settings of a stack with one control plane node and one worker. */
export const defaultSettings = {
  clusterName: "home",
  endpoint: "https://10.0.0.8:6443",
  talosVersion: "v1.14.1",
  talosContract: "v1.13", // The Talos version whose config format is generated.
  kubernetesVersion: "v1.37.3",
  nodes: [
    { hostname: "c1", role: "controlplane", address: "10.0.0.11", installDisk: "/dev/sda" },
    { hostname: "w1", role: "worker", address: "10.0.0.21", installDisk: "/dev/sda" },
  ],
  secrets: "talsecret.yaml",
  schematic: "schematic.yaml",
  patches: "patches",
  apps: "apps",
};

/** Returns a valid stack file, with settings replaced or, if `undefined`, removed. */
export function stackFile(settings: object = {}, topLevel: object = {}): string {
  return stringify({ ...topLevel, config: toPulumiConfig({ ...defaultSettings, ...settings }) });
}

/** The `package.json` of a project in which `phoebe init` and `phoebe import` install nothing. */
export const manifestWithPhoebe = '{ "dependencies": { "phoebe": "file:phoebe.tgz" } }';

const keyPair = (name: string) => `  ${name}:
    crt: op://vault/item/${name}.crt
    key: op://vault/item/${name}.key`;

/** A secrets bundle in which every value is a 1Password reference. */
export const secretsFile = `cluster:
    id: op://vault/item/id
    secret: op://vault/item/secret
secrets:
    bootstraptoken: op://vault/item/bootstraptoken
    secretboxencryptionsecret: op://vault/item/secretbox
trustdinfo:
    token: op://vault/item/token
certs:
${["etcd", "k8s", "k8saggregator", "os"].map(keyPair).join("\n")}
  k8sserviceaccount:
    key: op://vault/item/serviceaccount
`;

const defaultFiles: Record<string, string> = {
  "talsecret.yaml": secretsFile,
  "schematic.yaml": "customization: {}\n",
  "patches/global/time.yaml": "machine: { time: { servers: [time.example] } }\n",
  "apps/kube-system/cilium/release.yaml":
    "chart: cilium\nversion: 1.20.1\nrepository: https://helm.example\n" +
    "lifecycle: managed\ncni: true\n",
};

/**
 * Creates a project folder that is removed when the test ends, and returns its path.
 *
 * @param files - Added to the default files, by path. `undefined` omits a default file.
 */
export function project(files: Record<string, string | undefined> = {}): string {
  const root = mkdtempSync(join(tmpdir(), "project-"));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  for (const [path, text] of Object.entries({ ...defaultFiles, ...files })) {
    if (text === undefined) continue;
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  return root;
}

/** Runs git with a test identity, and returns its output. */
export function git(cwd: string, ...args: string[]): string {
  const settings = ["user.name=test", "user.email=test@example.org", "commit.gpgSign=false"];
  // Each commit would otherwise start a second process, which looks for maintenance to do.
  const flags = [...settings, "maintenance.auto=false"].flatMap((setting) => ["-c", setting]);
  return execFileSync("git", [...flags, ...args], { cwd, encoding: "utf8", stdio: "pipe" });
}
