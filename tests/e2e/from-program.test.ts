/**
 * The addresses and the endpoint are Outputs of the user's program, and the cluster's keys are a
 * secret of the stack's config.
 */
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { parse, parseDocument, stringify } from "yaml";
import { toPulumiConfig } from "../../lib/config/settings.ts";
import { automationExample } from "../unit/docs/program-examples.ts";
import { configDocument } from "./fixtures.ts";
import { Lab, nodes, step, toLoopback } from "./lab.ts";
import { commit, copyRepository, git } from "./repository.ts";

/** What a test changes about the server of `cloud-c1`. */
interface Edit {
  /** A new image replaces the server. */
  readonly image?: string;
  /** A new label updates it in place, which leaves its address unknown in a preview. */
  readonly label?: string;
  readonly deleteBeforeReplace?: boolean;
  /** Whether its address outlives it. */
  readonly isReserved?: boolean;
  readonly protect?: boolean;
}

const allNodes = nodes("cloud", "10.163.0", { controlPlane: 4, workers: 1 });
const addresses = Object.fromEntries(allNodes.map((it) => [it.hostname, toLoopback(it.address)]));
const virtualIp = "127.163.0.10";

/** A program in which a `Command` that switches a lab machine on stands in for a cloud's server. */
const program = (lab: Lab) => `import { setTimeout } from "node:timers/promises";
import { local } from "@pulumi/command";
import * as pulumi from "@pulumi/pulumi";
import { loadStack, TalosCluster } from "./components/index.ts";

const stack = await loadStack();
const addresses = ${JSON.stringify(addresses)};
const machines = Object.fromEntries(stack.nodes.map(({ hostname }) => {
  const edit = hostname === "cloud-c1" ? JSON.parse(process.env.EDIT ?? "{}") : {};
  const { image = "old", label = "old", deleteBeforeReplace, isReserved, protect = true } = edit;
  const boot = \`node lab/main.ts fault \${hostname} on --dir ${lab.folder}\`;
  const resource = new local.Command(
    \`server-\${hostname}\`,
    {
      create: \`\${boot} >&2; printf \${addresses[hostname]}\`,
      update: \`printf \${addresses[hostname]}\`,
      environment: { IMAGE: image, LABEL: label },
    },
    { protect, deleteBeforeReplace, replaceOnChanges: ["environment.IMAGE"] },
  );
  return [hostname, { resource, address: isReserved ? addresses[hostname] : resource.stdout }];
}));
const balancer = new local.Command("balancer", { create: "printf ${virtualIp}" });
// An unprotected server is replaced while its program does other work.
if (process.env.EDIT?.includes("protect")) await setTimeout(5000);
const endpoint = pulumi.interpolate\`https://\${balancer.stdout}:6443\`;

export const { kubeconfig, talosconfig } = new TalosCluster("cluster", { stack, machines, endpoint });
`;

test("one program creates the machines and their cluster, and deletes no node's machine", async () => {
  const project = await copyRepository();
  const stackFile = "Pulumi.home.yaml";
  const write = (file: string, text: string) => {
    mkdirSync(dirname(join(project, file)), { recursive: true });
    writeFileSync(join(project, file), text);
  };
  const settings = {
    clusterName: "cloud",
    endpoint: `https://${virtualIp}:6443`,
    talosVersion: "v1.14.1",
    talosContract: "v1.14",
    kubernetesVersion: "v1.37.3",
    allowSchedulingOnControlPlanes: true,
    nodes: allNodes,
    patches: "cloud",
    apps: "apps",
  };
  write(stackFile, stringify({ config: toPulumiConfig(settings) }));
  write(
    "cloud/controller/vip.yaml",
    configDocument("Layer2VIPConfig", { name: virtualIp, link: "eth0" }) +
      `---\n${configDocument("DHCPv4Config", { name: "eth0" })}`,
  );
  const lab = await Lab.start("from-program", {}, { stack: "home", project });
  for (const { hostname } of allNodes) await lab.power(hostname, "off");

  // From here on, the project's own stack file and program are used instead of the lab's.
  const ownFiles = { PULUMI_OPTION_CONFIG_FILE: undefined, LAB_PROGRAM: join(project, "index.ts") };
  const spawn = (cwd: string, [name = "", ...args]: string[], edit?: Edit) =>
    lab.spawn(name, args, { cwd, env: { ...ownFiles, EDIT: JSON.stringify(edit) } });
  const runIn = async (cwd: string, ...command: string[]) => {
    const { exitCode, all } = await spawn(cwd, command);
    expect(exitCode, all).toBe(0);
    return all;
  };
  const run = (...command: string[]) => runIn(project, ...command);
  const up = ["pulumi", "up", "--yes", "--color=never"];
  const configure = (values: object) => {
    const document = parseDocument(readFileSync(join(project, stackFile), "utf8"));
    for (const entry of Object.entries(toPulumiConfig(values)))
      document.setIn(["config", entry[0]], entry[1]);
    write(stackFile, String(document));
  };
  const ofLab = parse(lab.read(stackFile));
  const named = (names: string[]) =>
    allNodes.filter(({ hostname }) => names.includes(hostname.replace("cloud-", "")));
  const declare = (...names: string[]) =>
    configure({
      nodes: named(names).map((node) => ({ ...node, address: "from-program" })),
      // The lab's overrides for its hardware must name declared nodes.
      allow: ofLab.config["phoebe:allow"].filter((override: string) =>
        names.some((name) => override.includes(`/cloud-${name}`)),
      ),
    });
  const expectNodes = async (...names: string[]) =>
    expect(await lab.nodeStatuses()).toEqual(
      Object.fromEntries(named(names).map(({ hostname }) => [hostname, "Ready"])),
    );
  /** Lists the servers' URNs and IDs. Pulumi keeps a resource until it has deleted it. */
  const listServers = async () => {
    const state = JSON.parse(await lab.run("pulumi", "stack", "export"));
    const resources: { urn: string; id: string }[] = state.deployment.resources;
    const servers = resources.filter(({ urn }) => urn.includes("::server-"));
    return servers.map(({ urn, id }) => [urn, id]).sort();
  };

  for (const key of ["secrets", "secretValuesFile", "cacheDir", "backupDir"])
    delete ofLab.config[`phoebe:${key}`];
  write(stackFile, stringify(ofLab));
  write("index.ts", program(lab));
  write("automation.ts", automationExample);
  configure({ endpoint: "from-program" });
  declare("c1", "c2", "c3");
  const setKeys = "pulumi config set --secret --path phoebe:secrets.bundle";
  await run("sh", "-c", `${setKeys} < ${lab.folder}/talsecret.home.yaml`);

  await step("one up, with its preview, goes from nothing to Flux", async () => {
    const output = await run(...up);
    expect(output).toContain("Pulumi does not know the addresses of cloud-c1");
    expect(output).toContain("the run installs Talos and erases /dev/sda on cloud-c1");
    expect(output).not.toMatch(/\b0\.1\.0\.\d/);
    await lab.writeCredentials();
    await expectNodes("c1", "c2", "c3");
    expect(await lab.run("helm", "list", "--short", "-nflux-system")).toContain("flux");
    await run("pulumi", "preview", "--expect-no-changes");
  });

  await step("the cluster's keys are neither in the state nor in the stack file", async () => {
    const { certs } = parse(lab.read("talsecret.home.yaml"));
    const texts = [await run("pulumi", "stack", "export"), await run("cat", stackFile)];
    expect(texts.filter((text) => text.includes(certs.os.key))).toEqual([]);
  });

  await step("the Automation API adds a worker in one run, and updates a server", async () => {
    declare("c1", "c2", "c3", "w1");
    const { exitCode, all } = await spawn(project, ["node", "automation.ts"], { label: "new" });
    expect(exitCode, all).toBe(0);
    expect(all).toMatch(/cloud-w1 +not read; at most: new: installs Talos/);
    await expectNodes("c1", "c2", "c3", "w1");
  });

  /** Checks that an update fails and deletes nothing, both with and without its preview. */
  async function expectRefused(reason: RegExp, edit?: Edit): Promise<void> {
    const before = await listServers();
    for (const flags of [[], ["--skip-preview"]]) {
      const { exitCode, all } = await spawn(project, [...up, ...flags], edit);
      expect([exitCode === 0, all, await listServers()]).toEqual([
        false,
        expect.stringMatching(reason),
        before,
      ]);
    }
  }
  const urnOf = (name: string) =>
    `urn:pulumi:home::phoebe::command:local:Command::server-cloud-${name}`;
  const setProtection = (verb: string, name: string) =>
    run("pulumi", "state", verb, "--yes", urnOf(name));
  const replacement = { image: "new", deleteBeforeReplace: true, isReserved: true };

  await step("no replacement deletes a machine", async () => {
    for (const edit of [{}, { deleteBeforeReplace: true }, { isReserved: true }])
      await expectRefused(/marked for protection/, { image: "new", ...edit });
  });

  await step("nor does it once the protection is removed from the program or state", async () => {
    await expectRefused(/cloud-c1 needs .* protect: true/, { ...replacement, protect: false });
    await setProtection("unprotect", "c1");
    await expectRefused(/cloud-c1 is still in the cluster.*\n.*state protect/, replacement);
    await setProtection("protect", "c1");
  });

  await step("nor does a deleted entry, even if its machine is unprotected", async () => {
    declare("c1", "c2", "c3");
    await setProtection("unprotect", "w1");
    await expectRefused(/cloud-w1 is still in the cluster.*\n.*remove-node .*cloud-w1/);
    await setProtection("protect", "w1");
  });

  /** Removes a node whose entry is deleted, and runs the printed command that releases its machine. */
  async function removeNode(hostname: string): Promise<void> {
    const output = await run("phoebe", "remove-node", hostname, "--reset", "--yes");
    const [unprotect] = /pulumi state unprotect .*/.exec(output) ?? expect.unreachable(output);
    await run("sh", "-c", `${unprotect} --yes`);
  }

  await step("a worker is removed, and a control plane machine replaced", async () => {
    await removeNode("cloud-w1");
    declare("c1", "c2");
    await removeNode("cloud-c3");
    declare("c1", "c2", "c4");
    await run("phoebe", "up", "--yes");
    const urns = (await listServers()).map(([urn]) => urn);
    expect(urns).toEqual(["c1", "c2", "c4"].map(urnOf));
    await expectNodes("c1", "c2", "c4");
    await run("pulumi", "preview", "--expect-no-changes");
  });

  await commit(project);
  const clone = join(lab.folder, "clone");
  await git(project, "clone", "--quiet", ".", clone);
  symlinkSync(join(project, "node_modules"), join(clone, "node_modules"));
  const phoebe = (...args: string[]) => runIn(clone, "node", "cli/main.ts", ...args);

  const snapshot = await step("status, backup and reboot work from a fresh clone", async () => {
    await expect.poll(() => phoebe("status"), { timeout: 60_000 }).toContain("matches your files");
    const { boots } = await lab.machine("cloud-c4");
    await phoebe("reboot", "cloud-c4", "--yes");
    expect((await lab.machine("cloud-c4")).boots).toBe(boots + 1);
    return /backups\/\S+\.db/.exec(await phoebe("backup"))?.[0] ?? expect.unreachable();
  });

  await step("so does a restore", async () => {
    await lab.kubectl("create", "configmap", "later");
    await phoebe("restore", snapshot, "--replace", "--yes");
    await expectNodes("c1", "c2", "c4");
    expect(await lab.kubectl("get", "configmaps", "--output=name")).not.toContain("later");
  });

  await step("without the state, the addresses go into the stack file", async () => {
    await run("pulumi", "stack", "rm", "--force", "--preserve-config", "--yes");
    expect(await run("phoebe", "validate", "--stack=home")).toContain("the from-program settings");
    const { all } = await spawn(project, ["phoebe", "restore", join(clone, snapshot)]);
    expect(all).toMatch(/no state for the stack home/);

    await run("pulumi", "stack", "select", "--create", "--stack=home");
    const restore = ["phoebe", "restore", join(clone, snapshot), "--replace", "--dry-run"];
    expect((await spawn(project, restore)).all).toContain("replace each from-program");
    const written = named(["c1", "c2", "c4"]).map((node) => ({
      ...node,
      address: toLoopback(node.address),
    }));
    configure({ nodes: written, endpoint: settings.endpoint });
    expect(await run(...restore)).toMatch(/cloud-c4.*\n +erases/);
  });
});
