/** Edits of settings that a running cluster depends on: subnets, endpoint, keys and roles. */
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

async function expectRefused(lab: Lab, reason: RegExp): Promise<void> {
  const preview = await lab.spawn("pulumi", ["preview", "--non-interactive", "--color=never"]);
  expect(preview.exitCode).not.toBe(0);
  expect(preview.all).toMatch(reason);
  expect(preview.all).not.toMatch(/TalosCluster \S+ (delete|replace)/);
  expect(await lab.expectUpFails()).toMatch(reason);
}

test("unsafe edits are refused, and a new endpoint keeps existing tokens valid", async () => {
  const settings = {
    endpoint: "https://10.120.0.8:6443",
    nodes: nodes("edit", "10.120.0", { controlPlane: 1, workers: 1 }),
  };
  const lab = await Lab.start("edits", settings, { files: virtualIpPatch("10.120.0.8") });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();
  const kubectl = (...args: string[]) => lab.kubectl("--namespace=default", ...args);
  const token = await kubectl("create", "token", "default", "--duration=24h");
  const bootIds = async () => (await lab.machines()).map(({ bootID }) => bootID);
  const originalBootIds = await bootIds();

  await step("refuses a new pod subnet, and names the patch", async () => {
    lab.write("patches/global/edit.yaml", "cluster: { network: { podSubnets: [10.42.0.0/16] } }\n");
    await expectRefused(lab, /pod subnets cannot change.*10\.42\.0\.0\/16 .*edit\.yaml/);
    lab.remove("patches/global/edit.yaml");
  });

  await step("refuses another cluster's secrets", async () => {
    const file = join(lab.folder, "talsecret.lab.yaml");
    const original = readFileSync(file, "utf8");
    writeFileSync(
      file,
      await lab.run("talosctl", "gen", "secrets", "--talos-version=v1.13", "--output-file=-"),
    );
    await expectRefused(lab, /the cluster's own secrets\?|belongs to another cluster/);
    writeFileSync(file, original);
  });

  await step("refuses a new endpoint that would invalidate tokens", async () => {
    await lab.configure({ endpoint: "https://10.120.0.11:6443" });
    // The lab runs each declared 10.x address at 127.x.
    await expectRefused(lab, /tokens of all pods were issued by https:\/\/127\.120\.0\.8:6443/);
  });

  await step("applies that endpoint with the suggested patch, and a new cluster name", async () => {
    const issuer = "https://127.120.0.8:6443";
    const extraArgs = { "service-account-issuer": issuer, "api-audiences": issuer };
    lab.write("patches/controller/edit.yaml", stringify({ cluster: { apiServer: { extraArgs } } }));
    await lab.configure({ clusterName: "edited" });
    const preview = await lab.preview();
    expect(preview).toMatch(/edit-c1 +.*applied live/);
    expect(preview).not.toMatch(/TalosCluster \S+ (delete|replace)/);
    await lab.up();
    await lab.writeCredentials();
  });

  await step("no node has rebooted, pods start and the old token is accepted", async () => {
    expect(await bootIds()).toEqual(originalBootIds);
    await kubectl("run", "probe", "--image=example/pause:v1");
    await kubectl("wait", "pod/probe", "--for=condition=Ready", "--timeout=120s");
    const identity = await kubectl(
      "auth",
      "whoami",
      `--token=${token.trim()}`,
      "--kubeconfig=/dev/null",
      "--insecure-skip-tls-verify",
      "--server=https://127.120.0.11:6443",
    );
    expect(identity).toContain("system:serviceaccount:default:default");
  });
});

test("the encryption key for Secrets can be rotated", async () => {
  const settings = {
    endpoint: "https://10.121.1.11:6443",
    nodes: nodes("key", "10.121.1", { controlPlane: 1 }),
    talosContract: "v1.14",
  };
  const lab = await Lab.start("key", settings);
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
  const setSecondKey = (secret: string) => {
    const providers = [{ secretbox: { keys: [{ name: "key2", secret }] } }];
    const config = { resources: [{ resources: ["secrets"], providers }] };
    lab.write(
      "patches/controller/encryption.yaml",
      stringify({ apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config }),
    );
  };
  const putNewKeyInSecretsFile = () =>
    writeFileSync(secretsFile, readFileSync(secretsFile, "utf8").replace(oldKey, newKey));

  putNewKeyInSecretsFile();
  expect(await lab.expectUpFails()).toMatch(/Secrets are encrypted with a key/);
  writeFileSync(secretsFile, readFileSync(secretsFile, "utf8").replace(newKey, oldKey));

  // Add the new key, swap the keys, re-encrypt all Secrets and remove the old key.
  setSecondKey(newKey);
  await lab.up();
  putNewKeyInSecretsFile();
  setSecondKey(oldKey);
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

test("a control plane node with a worker's config can be removed and added again", async () => {
  const declared = nodes("role", "10.122.0", { controlPlane: 3, workers: 1 });
  const lab = await Lab.start("role", { endpoint: "https://10.122.0.11:6443", nodes: declared });
  await lab.up();
  await lab.writeCredentials();
  // Someone applies a worker's config to the wrong node.
  const config = await lab.machineConfig("10.122.0.21");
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
});
