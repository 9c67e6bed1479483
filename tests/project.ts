/** A project folder for one test, with one small stack that is right. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { onTestFinished } from "vitest";

export const values = {
  clusterName: "home",
  endpoint: "https://10.0.0.8:6443",
  talosVersion: "v1.14.1",
  talosContract: "v1.13",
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

const references = (keys: string[]) =>
  keys.map((key) => `    ${key}: op://vault/item/${key}`).join("\n");
const pair = (name: string) =>
  `  ${name}:\n${references(["crt", "key"]).replaceAll("item/", `item/${name}.`)}`;

export const secretsFile = `cluster:
    id: op://vault/item/id
    secret: op://vault/item/secret
secrets:
    bootstraptoken: op://vault/item/bootstraptoken
    secretboxencryptionsecret: op://vault/item/secretbox
trustdinfo:
    token: op://vault/item/token
certs:
${["etcd", "k8s", "k8saggregator", "os"].map(pair).join("\n")}
  k8sserviceaccount:
    key: op://vault/item/serviceaccount
`;

const files: Record<string, string> = {
  "talsecret.yaml": secretsFile,
  "schematic.yaml": "customization: {}\n",
  "patches/global/time.yaml": "machine: { time: { servers: [time.example] } }\n",
  "apps/kube-system/cilium/release.yaml":
    "chart: cilium\nversion: 1.20.1\nrepository: https://helm.example\nlifecycle: managed\ncni: true\n",
};

/** Makes the folder, with further or other files. A file that is undefined is left out. */
export function project(others: Record<string, string | undefined> = {}): string {
  const root = mkdtempSync(join(tmpdir(), "project-"));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  for (const [path, text] of Object.entries({ ...files, ...others })) {
    if (text === undefined) continue;
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  return root;
}
