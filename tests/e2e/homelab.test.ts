/**
 * The stack `homelab`: three control plane nodes of two architectures behind a virtual IP. It comes
 * up as it is committed, and then goes through everything that needs an etcd with a quorum.
 */
import { cpSync, globSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { parse, stringify } from "yaml";
import { type Bundle, bundleValues } from "../../lib/config/secrets/bundle.ts";
import { readStackFile } from "../../lib/config/settings.ts";
import { expectPatches } from "./assertions.ts";
import { configDocument } from "./fixtures.ts";
import { Lab, type LabNode, root, step } from "./lab.ts";
import { listProcesses } from "./processes.ts";
import { removeWorker } from "./scenarios/nodes.ts";
import { rebootConcurrently } from "./scenarios/reboot.ts";
import { restoreAfterQuorumLoss } from "./scenarios/restore.ts";

const stack = readStackFile(root, "Pulumi.homelab.yaml");
const declared = stack.nodes as LabNode[];
const patches = String(stack.patches);

test("homelab comes up without a leak, is restored, and gains and loses a node", async () => {
  const lab = await Lab.start("homelab", {}, { stack: "homelab" });
  const commandLines = new Set<string>();
  const sampler = setInterval(() => {
    for (const { command } of listProcesses()) commandLines.add(command);
  }, 200);
  onTestFinished(() => clearInterval(sampler));

  const firstRun = await step("the lab brings up two empty machines and a used one", async () => {
    await preinstall(lab, "intel", "v1.13.3");
    const text = await lab.upFromSources();
    expect(text).toMatch(/^Summary: 3 of 3 nodes /m);
    expect(text).not.toContain("command:local:Command");
    // The screen leaves out most of what the steps log.
    const logs = globSync(".phoebe/logs/*.log", { cwd: lab.folder });
    expect(logs).not.toEqual([]);
    return text + logs.map((file) => lab.read(file)).join("");
  });
  await lab.writeCredentials();
  await step("the cluster is as declared", () => expectAsDeclared(lab));
  await step("a second run changes nothing", () => lab.expectNoChanges());

  await step("pulumi destroy is refused before it deletes anything", async () => {
    const { exitCode, all } = await lab.spawn("pulumi", ["destroy", "--yes", "--non-interactive"]);
    expect([exitCode === 0, all]).toEqual([false, expect.stringContaining("protect")]);
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(3).fill("Ready"));
  });

  const secondRun = await step("a used machine joins as a worker", () => addWorker(lab));
  clearInterval(sampler);
  await step("no secret is readable anywhere", () =>
    expectNoLeak(lab, firstRun + secondRun, [...commandLines]),
  );

  await rebootConcurrently(lab);
  await restoreAfterQuorumLoss(lab);
  await removeWorker(lab, declared);
  await lab.expectEmptyPreview();
  await lab.expectHealthy();
});

/** Puts Talos on a machine's disk, without a config, and waits until the machine has booted it. */
async function preinstall(lab: Lab, hostname: string, talosVersion: string): Promise<void> {
  await lab.fault(hostname, `used@${talosVersion}`);
  await expect
    .poll(() => lab.machine(hostname), { timeout: 60_000 })
    .toMatchObject({ stage: "maintenance", talosVersion });
}

async function expectAsDeclared(lab: Lab): Promise<void> {
  expect(await lab.nodeStatuses()).toEqual({ intel: "Ready", m1: "Ready", ryzen: "Ready" });
  for (const { hostname } of declared) await expectPatches(lab, patches, hostname);
  expect(lab.read("kubeconfig.homelab")).toContain("https://127.168.1.100:6443");
  const releases = await lab.kubectl(
    "get",
    "secrets",
    "--all-namespaces",
    "--selector=owner=helm,status=deployed",
    "--output=name",
  );
  expect(releases.trim().split("\n")).toHaveLength(3); // Cilium, CoreDNS and Flux.
  expect(readdirSync(join(lab.folder, "backups")), "the first up ends with a backup").toEqual([
    expect.stringMatching(/-first\.db$/),
  ]);
  expect(await lab.expectHealthy()).toContain("ryzen");
}

/**
 * Adds the node `worker` and two secret references, and returns the output of `pulumi up`. From here
 * on, the stack's patches are the test files in `stack/`.
 */
async function addWorker(lab: Lab): Promise<string> {
  cpSync(join(root, patches), join(root, lab.path("stack")), { recursive: true });
  // The lab generates values for the secret references in this patch and this manifest.
  const variables = { TOKEN: "op://lab/patch/token" };
  lab.write("stack/worker/env.yaml", configDocument("EnvironmentConfig", { variables }));
  const secret = { apiVersion: "v1", kind: "Secret", metadata: { name: "s" } };
  lab.write(
    "more/kube-system/manifests/secret.yaml",
    stringify({ ...secret, stringData: { a: "op://lab/manifest/a" } }),
  );
  // Pulumi's Talos plugin drops `enrollKeys` from a schematic, so the worker's upgrade also checks
  // that phoebe registers the complete schematic.
  lab.write("worker.yaml", "customization: { secureboot: { enrollKeys: force } }");
  const worker = {
    hostname: "worker",
    role: "worker",
    address: "192.168.1.110",
    installDisk: "/dev/sda",
    schematic: lab.path("worker.yaml"),
    reboot: "kexec",
  };
  await lab.configure({
    nodes: [...declared, worker],
    patches: lab.path("stack"),
    apps: [stack.apps, lab.path("more")],
  });
  await preinstall(lab, "worker", "v1.14.9");
  // Without `reboot: kexec`, the upgrade to the declared version would hang in the firmware.
  await lab.fault("worker", "cold-boot-fails");
  const { text } = await lab.upWithoutCheck();
  await lab.fault("worker", "clear");

  const { talosVersion } = stack;
  expect(await lab.machine("worker")).toMatchObject({ talosVersion, upgrades: 1 });
  expect(await lab.nodeStatuses()).toMatchObject({ worker: "Ready" });
  return text;
}

async function expectNoLeak(lab: Lab, up: string, commandLines: string[]): Promise<void> {
  const secrets = readSecrets(lab);
  expect(secrets.length).toBeGreaterThan(14);
  expect(secrets.map(([name]) => name)).toEqual(
    expect.arrayContaining(["op://lab/patch/token", "op://lab/manifest/a"]),
  );
  const printed = {
    up,
    preview: await lab.run("pulumi", "preview", "--diff", "--non-interactive"),
    render: await lab.run("phoebe", "render", "--stack", "homelab"),
    outputs: await lab.run("pulumi", "stack", "output", "--json"),
    status: (await lab.spawn("phoebe", ["status"])).all,
    arguments: commandLines.join("\n"),
    state: stateFiles(lab)
      .map((file) => readFileSync(file, "utf8"))
      .join("\n"),
  };
  // Check that the sampler saw the rollout's child processes.
  expect(printed.arguments).toContain("lib/steps/");
  for (const [place, content] of Object.entries(printed)) {
    for (const [name, secret] of secrets)
      expect(content.includes(secret), `${name} in ${place}`).toBe(false);
  }
  for (const name of ["kubeconfig.homelab", "talosconfig.homelab"])
    expect(statSync(join(lab.folder, name)).mode & 0o077).toBe(0);
}

/** Returns the secrets bundle and the values of secret references, as [name, value] pairs. */
function readSecrets(lab: Lab): [string, string][] {
  const stackFile = parse(lab.read("Pulumi.homelab.yaml")) as { config: Record<string, string> };
  const bundle = parse(
    readFileSync(join(root, stackFile.config["phoebe:secrets"] ?? ""), "utf8"),
  ) as Bundle;
  const values = JSON.parse(lab.read("values.json")) as Record<string, string>;
  const bundleSecrets = bundleValues(bundle).filter(
    ([key]) => key !== "cluster.id" && !key.endsWith(".crt"),
  );
  // Also detect a decoded key, by the first line of its PEM body.
  const lines = bundleSecrets.flatMap(([key, value]): [string, string][] =>
    key.endsWith(".key")
      ? [[`${key} as PEM`, Buffer.from(value, "base64").toString("utf8").split("\n")[1] ?? ""]]
      : [],
  );
  return [...bundleSecrets, ...lines, ...Object.entries(values)];
}

function stateFiles(lab: Lab): string[] {
  const folder = join(lab.folder, "state");
  return readdirSync(folder, { recursive: true, encoding: "utf8" })
    .map((name) => join(folder, name))
    .filter((path) => statSync(path).isFile());
}
