/**
 * A new user's first steps: `npm run lab`, a second run, a refused destroy and a lost state. The
 * cluster then goes through config changes and a restore.
 */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { type Bundle, bundleValues } from "../../lib/config/secrets/bundle.ts";
import { expectAdoptedAfterStateLoss } from "./assertions.ts";
import { Lab, nodes, root, step, virtualIpPatch } from "./lab.ts";
import { listProcesses } from "./processes.ts";
import { changeConfigs } from "./scenarios/config-changes.ts";
import { restoreAfterQuorumLoss } from "./scenarios/restore.ts";

test("a cluster with Flux comes up without a leak, is reconfigured and is restored", async () => {
  // The lab generates values for the secret references in this patch and this manifest.
  const files = {
    ...virtualIpPatch("10.102.0.8"),
    "patches/global/env.yaml": "machine: { env: { TOKEN: op://lab/patch/token } }\n",
    "more/kube-system/manifests/secret.yaml": stringify({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "s" },
      stringData: { a: "op://lab/manifest/a" },
    }),
  };
  const settings = {
    endpoint: "https://10.102.0.8:6443",
    nodes: nodes("first", "10.102.0", { controlPlane: 3, workers: 1 }),
    apps: ["apps", ".lab/tests/bring-up/files/more"],
  };
  const lab = await Lab.start("bring-up", settings, { files });
  const commandLines: string[] = [];
  const sampler = setInterval(
    () => commandLines.push(...listProcesses().map(({ command }) => command)),
    200,
  );
  const text = await step("the lab brings up the cluster", () => lab.command()).finally(() =>
    clearInterval(sampler),
  );
  expect(text).toContain("[10/10] "); // The last line of the progress display.
  expect(text).not.toContain("command:local:Command");
  await lab.writeCredentials();
  expect(await lab.nodeStatuses()).toEqual({
    "first-c1": "Ready",
    "first-c2": "Ready",
    "first-c3": "Ready",
    "first-w1": "Ready",
  });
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

  await step("a second run changes nothing", () => lab.expectNoChanges());
  expect(await lab.expectHealthy()).toContain("first-c1");

  await step("no secret is readable anywhere", async () => {
    const secrets = readSecrets(lab);
    expect(secrets.length).toBeGreaterThan(14);
    const printed = {
      up: text + lab.read("logs/pulumi-up.log"),
      preview: await lab.run("pulumi", "preview", "--diff", "--non-interactive"),
      render: await lab.run("phoebe", "render", "--stack", "lab"),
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
    for (const name of ["kubeconfig.lab", "talosconfig.lab"])
      expect(statSync(join(lab.folder, name)).mode & 0o077).toBe(0);
  });

  await step("pulumi destroy is refused before it deletes anything", async () => {
    const { exitCode, all } = await lab.spawn("pulumi", ["destroy", "--yes", "--non-interactive"]);
    expect([exitCode === 0, all]).toEqual([false, expect.stringContaining("protect")]);
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready", "Ready"]);
  });

  await step("adopts the cluster after the state is lost", () => expectAdoptedAfterStateLoss(lab));
  await changeConfigs(lab);
  await restoreAfterQuorumLoss(lab);
});

/** Returns the secrets bundle and the values of secret references, as [name, value] pairs. */
function readSecrets(lab: Lab): [string, string][] {
  const stackFile = parse(lab.read("Pulumi.lab.yaml")) as { config: Record<string, string> };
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
