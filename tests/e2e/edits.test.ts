/**
 * Edits that owners make sooner or later on a running cluster: what the preview says, what `up` does, and that the cluster
 * afterwards still makes a pod and knows its old tokens.
 */
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { Lab, type LabNode, nodes, step, virtualIpPatch } from "./lab.ts";

const declared = nodes("edit", "10.120.0", 3, 1);
const withNode = (hostname: string, change: Partial<LabNode>) =>
  declared.map((node) => (node.hostname === hostname ? { ...node, ...change } : node));
const patch = (text: string, folder = "global") => ({
  [`patches/${folder}/edit.yaml`]: `${text}\n`,
});

interface Edit {
  readonly what: string;
  readonly set?: Record<string, unknown>;
  readonly files?: Record<string, string>;
  /** Why it is refused, by the preview and by `up`. */
  readonly refused?: RegExp;
  /** What the preview says of an edit that is made. */
  readonly said?: RegExp;
  /** The cluster's secrets are another one's. */
  readonly otherSecrets?: true;
}

const edits: readonly Edit[] = [
  {
    what: "another subnet for pods",
    files: patch("cluster: { network: { podSubnets: [10.42.0.0/16] } }"),
    refused:
      /the pod subnets cannot change.* It is 10\.244\.0\.0\/16, and 10\.42\.0\.0\/16 is declared in \S+edit\.yaml/,
  },
  {
    what: "another hostname",
    set: { nodes: withNode("edit-w1", { hostname: "edit-w9" }) },
    refused: /edit-w9.*is the node edit-w1, and .*(keeps its name|is declared there)/i,
  },
  {
    what: "a control plane node as a worker",
    set: { nodes: withNode("edit-c3", { role: "worker" }) },
    refused: /a node's role cannot change/,
  },
  {
    what: "a worker as a control plane node",
    set: {
      nodes: withNode("edit-w1", { role: "controlplane" }),
      allowSchedulingOnControlPlanes: true,
    },
    refused: /a node's role cannot change/,
  },
  {
    what: "an older Kubernetes",
    set: { kubernetesVersion: "v1.36.3" },
    refused: /Kubernetes v1\.36\.3 is older than the running v1\.37\.3/,
  },
  {
    what: "an endpoint that nobody holds",
    set: { endpoint: "https://10.120.0.9:6443" },
    refused: /endpoint https:\/\/127\.120\.0\.9:6443 is unreachable/,
  },
  {
    what: "an older Talos",
    set: { talosVersion: "v1.14.0" },
    refused: /Talos v1\.14\.0 is older than v1\.14\.1/,
  },
  {
    what: "another cluster's secrets",
    otherSecrets: true,
    refused: /the cluster's own secrets\?|belongs to another cluster/,
  },
  {
    what: "another endpoint",
    set: { endpoint: "https://10.120.0.11:6443" },
    refused: /tokens of all pods were issued by https:\/\/127\.120\.0\.8:6443/,
  },
  {
    what: "another endpoint, with the patch that was printed",
    set: { endpoint: "https://10.120.0.11:6443" },
    files: patch(
      'cluster: {apiServer: {extraArgs: {service-account-issuer: "https://127.120.0.8:6443", api-audiences: "https://127.120.0.8:6443"}}}',
      "controller",
    ),
    said: /edit-c1 +.*applied live/,
  },
  {
    what: "a corrected name of the cluster",
    set: { clusterName: "edited" },
    said: /edit-c1 +.*applied live/,
  },
  {
    what: "another disk for Talos",
    set: { nodes: withNode("edit-w1", { installDisk: "/dev/vda" }) },
    said: /edit-w1 +.*\n.*no effect until Talos is reinstalled/,
  },
];

test("what a running cluster does not survive is never made", async () => {
  const set = {
    endpoint: "https://10.120.0.8:6443",
    nodes: declared,
    allowSchedulingOnControlPlanes: false,
    clusterName: "edits",
    talosVersion: "v1.14.1",
    kubernetesVersion: "v1.37.3",
  };
  const lab = await Lab.start("edits", set, { files: virtualIpPatch("10.120.0.8") });
  await step("three control plane nodes and a worker", () => lab.up());
  await lab.writeCredentials();
  const token = (
    await lab.kubectl("create", "token", "default", "--namespace=default", "--duration=24h")
  ).trim();

  /** A pod is made, and who has an old token is let in: forbidden, and not unknown. */
  const isWell = async (name: string) => {
    await lab.kubectl("run", name, "--namespace=default", "--image=example/pause:v1");
    await lab.kubectl(
      "wait",
      "--namespace=default",
      `pod/${name}`,
      "--for=condition=Ready",
      "--timeout=60s",
    );
    await lab.kubectl("delete", "--namespace=default", `pod/${name}`, "--wait=false");
    for (const { address, role } of declared) {
      if (role === "worker") continue;
      const server = `--server=https://${address.replace(/^\d+/, "127")}:6443`;
      const known = await lab.spawn("kubectl", [
        "auth",
        "whoami",
        `--token=${token}`,
        "--kubeconfig=/dev/null",
        "--insecure-skip-tls-verify",
        server,
      ]);
      expect(known.all).toContain("system:serviceaccount:default:default");
    }
  };

  const secrets = join(lab.folder, "talsecret.lab.yaml");
  const ownSecrets = readFileSync(secrets, "utf8");
  for (const [
    index,
    { what, set: more = {}, files = {}, refused, said, otherSecrets },
  ] of edits.entries()) {
    await step(what, async () => {
      const before = await lab.machines();
      if (otherSecrets)
        writeFileSync(
          secrets,
          await lab.run("talosctl", "gen", "secrets", "--talos-version=v1.13", "--output-file=-"),
        );
      for (const [file, text] of Object.entries(files)) lab.write(file, text);
      await lab.configure(more);
      const preview = await lab.spawn("pulumi", ["preview", "--non-interactive", "--color=never"]);
      expect(preview.all).toMatch(refused ?? said ?? /^$/);
      expect(preview.exitCode === 0).toBe(refused === undefined);
      expect(preview.all).not.toMatch(/TalosCluster \S+ (delete|replace)/);
      if (refused) expect(await lab.expectUpFails()).toMatch(refused);
      else await lab.up();
      for (const file of Object.keys(files)) lab.remove(file);
      writeFileSync(secrets, ownSecrets, { mode: 0o600 });
      await lab.configure(set);
      if (!refused) await lab.up();
      const boots = (machines: typeof before) =>
        machines.map(({ name, boots: count }) => `${name} ${count}`);
      expect(boots(await lab.machines()), "no node has noticed").toEqual(boots(before));
      await isWell(`pod-${index}`);
    });
  }
  await lab.expectNoChanges();
});

test("the key by which Secrets are encrypted is changed as the runbook says", async () => {
  const set = {
    ...{ endpoint: "https://10.121.1.11:6443", nodes: nodes("key", "10.121.1", 1) },
    talosContract: "v1.14",
  };
  const lab = await Lab.start("key", { ...set, allowSchedulingOnControlPlanes: true });
  lab.write(
    "patches/global/time.yaml",
    "apiVersion: v1alpha1\nkind: TimeSyncConfig\nntp: { servers: [time.example] }\n",
  );
  await lab.up();
  await lab.writeCredentials();
  await lab.kubectl(
    "create",
    "secret",
    "generic",
    "old",
    "--namespace=default",
    "--from-literal=a=b",
  );
  const secretsFile = join(lab.folder, "talsecret.lab.yaml");
  const [, oldKey = ""] =
    /secretboxencryptionsecret: (\S+)/.exec(readFileSync(secretsFile, "utf8")) ?? [];
  const newKey = randomBytes(32).toString("base64");
  const patchWith = (secret: string) => {
    const providers = [{ secretbox: { keys: [{ name: "key2", secret }] } }];
    const config = { resources: [{ resources: ["secrets"], providers }] };
    lab.write(
      "patches/controller/encryption.yaml",
      stringify({ apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config }),
    );
  };
  const exchange = () =>
    writeFileSync(secretsFile, readFileSync(secretsFile, "utf8").replace(oldKey, newKey));

  exchange();
  expect(await lab.expectUpFails()).toMatch(/Secrets are encrypted with a key/);
  writeFileSync(secretsFile, readFileSync(secretsFile, "utf8").replace(newKey, oldKey));
  patchWith(newKey);
  await lab.up();
  exchange();
  patchWith(oldKey);
  await lab.up();
  lab.write(
    "secrets.json",
    await lab.kubectl("get", "secrets", "--all-namespaces", "--output=json"),
  );
  await lab.kubectl("replace", "--filename", lab.path("secrets.json"));
  lab.remove("patches/controller/encryption.yaml");
  await lab.up();
  expect(
    await lab.kubectl("get", "secret", "old", "--namespace=default", "--output=jsonpath={.data.a}"),
  ).toBe(btoa("b"));
});

test("a control plane node that runs as a worker is repaired as the message says", async () => {
  const declared = nodes("role", "10.122.0", 3, 1);
  const lab = await Lab.start("role", { endpoint: "https://10.122.0.11:6443", nodes: declared });
  await lab.up();
  await lab.writeCredentials();
  // Earlier versions of phoebe made such a change, and could end half way.
  const config = await lab.talosctl(
    "10.122.0.21",
    "get",
    "machineconfig",
    "v1alpha1",
    "--output=jsonpath={.spec}",
  );
  lab.write("worker.yaml", config.replaceAll("role-w1", "role-c3"));
  const { bootID } = await lab.machine("role-c3");
  await lab.talosctl(
    "10.122.0.13",
    "apply-config",
    "--mode=staged",
    "--file",
    lab.path("worker.yaml"),
  );
  await lab.talosctl("10.122.0.13", "reboot", "--wait=false");
  await expect
    .poll(async () => (await lab.machine("role-c3")).bootID !== bootID, { timeout: 30_000 })
    .toBe(true);

  const status = async () => (await lab.spawn("phoebe", ["status"])).all;
  await expect.poll(status, { timeout: 60_000 }).toMatch(/role-c3.*(worker|machine\.type)/);
  expect(await lab.expectUpFails()).toMatch(
    /role-c3.*a node's role cannot change.*Remove its entry.*remove-node/s,
  );

  await lab.configure({ nodes: declared.filter(({ hostname }) => hostname !== "role-c3") });
  await lab.up();
  await lab.run("phoebe", "remove-node", "role-c3", "--reset", "--yes");
  await lab.configure({ nodes: declared });
  await lab.up();
  expect((await lab.talosctl("10.122.0.11", "etcd", "members")).match(/role-c\d/g)?.sort()).toEqual(
    ["role-c1", "role-c2", "role-c3"],
  );
  await lab.expectNoChanges();
});
