/**
 * Imports a cluster in the checkout of a Flux repository, and validates the new stack. It fails
 * unless every bootstrap release is read, and nothing causes a warning. The cluster is one generated
 * machine config, so no node is contacted. It needs talosctl and kubectl.
 *
 *   node tests/acceptance/import-repository.ts <checkout> [<option of phoebe import>…]
 */
import { mkdirSync, mkdtempDisposableSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { execa } from "execa";
import { writeFiles } from "../../lib/util/files.ts";

const [checkout, ...options] = process.argv.slice(2);
if (!checkout) throw new Error("Specify the checkout of a Flux repository.");
const clone = resolve(import.meta.dirname, "../..");
const project = resolve(checkout, "phoebe");
mkdirSync(project);
writeFiles(project, [
  ["package.json", JSON.stringify({ type: "module", dependencies: { phoebe: "*" } })],
  ["node_modules/.gitignore", "*\n"],
]);
symlinkSync(clone, join(project, "node_modules/phoebe"));

using temporary = mkdtempDisposableSync(join(tmpdir(), "phoebe-import-"));
const config = join(temporary.path, "c1.yaml");
const address = "192.0.2.11";
const schematic = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";
const patches = [
  { apiVersion: "v1alpha1", kind: "HostnameConfig", auto: "off", hostname: "c1" },
  {
    cluster: {
      network: { cni: { name: "none" } },
      proxy: { disabled: true },
      coreDNS: { disabled: true },
      allowSchedulingOnControlPlanes: true,
    },
  },
];
await execa("talosctl", [
  ...["gen", "config", "main", `https://${address}:6443`, "--talos-version=v1.13"],
  ...["--kubernetes-version=1.36.3", "--output-types=controlplane", `--output=${config}`],
  `--install-image=factory.talos.dev/metal-installer/${schematic}:v1.14.1`,
  ...patches.map((patch) => `--config-patch=${JSON.stringify(patch)}`),
]);

/** Runs a command in the project, and returns all of its output. */
async function phoebe(...args: string[]): Promise<string> {
  const env = { NO_COLOR: "1", PULUMI_HOME: temporary.path, PULUMI_CONFIG_PASSPHRASE: "unused" };
  const settings = { cwd: project, env, stdin: "ignore", all: true } as const;
  const { all } = await execa("node", [join(clone, "cli/phoebe.mjs"), ...args], settings);
  console.log(all);
  return all;
}

const imported = await phoebe("import", config, `--address=c1=${address}`, ...options);
const validated = await phoebe("validate");
const [, read, found] = /^Read (\d+) of (\d+) bootstrap/m.exec(imported) ?? [];
const isComplete = read && read === found && validated.includes(`, ${read} release`);
if (!isComplete || /warning/i.test(validated)) {
  console.error("The repository does not move in cleanly: see the output above.");
  process.exitCode = 1;
}
