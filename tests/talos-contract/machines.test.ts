/**
 * Holds real machines to the Talos contract. **It erases their disks.** contributing/acceptance.md
 * describes the environment variables.
 */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { beforeAll, test, vi } from "vitest";
import { openStack, readStack } from "../../lib/config/load.ts";
import { kubernetesCredentials, talosCredentials } from "../../lib/config/secrets/certificates.ts";
import { connect } from "../../lib/rollout/connect.ts";
import { declare, settingsOf } from "../../lib/rollout/declare.ts";
import type { NodeSpec } from "../../lib/rollout/model/declared.ts";
import { hostPort } from "../../lib/util/address.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { runTool } from "../support/programs.ts";
import { contract } from "./contract.ts";
import { patchMainDocument, type Subject, talosContract, type Versions } from "./subject.ts";

/** Returns the words of an environment variable, which must have as many as its example. */
function wordsOf(name: string, example: string): string[] {
  const words = process.env[name]?.split(/\s+/).filter(Boolean) ?? [];
  if (words.length === example.split(" ").length) return words;
  throw new Error(`Set ${name}, as in ${name}="${example}". See contributing/acceptance.md.`);
}

/** Makes every pull from Image Factory fail at once. Talos would retry a registry that is down. */
const emptyMirror = `---
apiVersion: v1alpha1
kind: RegistryMirrorConfig
name: factory.talos.dev
endpoints: [{ url: "https://factory.talos.dev/missing", overridePath: true }]
skipFallback: true
`;

/** Writes a stack's files into a folder, and loads them. The secrets of an earlier run are kept. */
async function createStack(folder: string, addresses: string[], disk: string, versions: Versions) {
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  const [secrets, schematic] = [join(folder, "talsecret.yaml"), join(folder, "schematic.yaml")];
  writeFileSync(schematic, "customization: {}\n");
  if (!existsSync(secrets)) {
    const flags = [`--talos-version=${talosContract}`, `--output-file=${secrets}`];
    await runTool("talosctl", ["gen", "secrets", ...flags]);
  }
  const nodes = ["c1", "c2", "c3", "w1"].map((hostname, index) => ({
    hostname,
    role: hostname === "w1" ? "worker" : "controlplane",
    address: addresses[index],
    installDisk: disk,
  }));
  const declared = await readStack(projectRoot, "Pulumi.contract.yaml", {
    clusterName: "contract",
    endpoint: `https://${hostPort(addresses[0] as string, 6443)}`,
    talosVersion: versions.talos[0],
    talosContract,
    kubernetesVersion: versions.kubernetes[0],
    nodes,
    secrets: relative(projectRoot, secrets),
    schematic: relative(projectRoot, schematic),
  });
  return openStack(projectRoot, declared, { charts: false });
}

let subject: Subject;

beforeAll(async () => {
  const addresses = wordsOf("CONTRACT_NODES", "192.0.2.11 192.0.2.12 192.0.2.13 192.0.2.21");
  const [disk = ""] = wordsOf("CONTRACT_DISK", "/dev/sda");
  const [powerScript = ""] = wordsOf("CONTRACT_POWER", "./power.sh");
  const versions = {
    talos: wordsOf("CONTRACT_TALOS", "v1.14.1 v1.14.2 v1.14.3"),
    kubernetes: wordsOf("CONTRACT_KUBERNETES", "v1.36.3 v1.37.3"),
  } as Versions;

  const folder = join(projectRoot, ".acceptance/contract");
  const stack = await createStack(folder, addresses, disk, versions);
  const [c1, c2, c3, w1] = declare(stack).nodes as [NodeSpec, NodeSpec, NodeSpec, NodeSpec];
  const { talos } = connect(settingsOf(stack), {
    talos: talosCredentials(stack.bundle),
    kubernetes: kubernetesCredentials(stack.bundle),
    log: () => {},
  });

  subject = {
    c1,
    c2,
    c3,
    w1,
    talos,
    versions,
    folder,
    configWith: patchMainDocument,
    async power({ address }, state) {
      await runTool(powerScript, [state, address], { timeout: 600 });
    },
    async withoutRegistry({ address }, during) {
      const { active } = await talos.configs(address);
      await talos.applyConfig(address, `${active}\n${emptyMirror}`, { mode: "no-reboot" });
      try {
        await during();
      } finally {
        await talos.applyConfig(address, active, { mode: "no-reboot" });
      }
    },
    eventually: (attempt) => vi.waitFor(attempt, { timeout: 300_000, interval: 2000 }),
  };
});

// Each clause is a test of its own, so that one disagreement does not hide the others.
for (const [title, check] of contract) test(title, () => check(subject));
