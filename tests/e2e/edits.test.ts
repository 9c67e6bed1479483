/** Edits of settings that a running cluster depends on: subnets, endpoint, secrets and CAs. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";
import { rotateCas } from "./scenarios/rotation.ts";

async function expectRefused(lab: Lab, reason: RegExp): Promise<void> {
  const preview = await lab.spawn("pulumi", ["preview", "--non-interactive", "--color=never"]);
  expect(preview.exitCode).not.toBe(0);
  expect(preview.all).toMatch(reason);
  expect(preview.all).not.toMatch(/TalosCluster \S+ (delete|replace)/);
  expect(await lab.expectUpFails()).toMatch(reason);
}

test("unsafe edits are refused, and the endpoint and the CAs can be changed", async () => {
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

  await rotateCas(lab);
});
