/** The first hour: `npm run lab`, a look around, a second run, a lost state, and a destroy that is refused. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { type Bundle, bundleValues } from "../../config/secrets.ts";
import { Lab, nodes, root, step, virtualIpPatch } from "./lab.ts";

test("from bare machines to Flux, and what an owner tries next", async () => {
  // A secret in a patch and one in a manifest: the lab makes values for both.
  const files = {
    ...virtualIpPatch("10.102.0.8"),
    "patches/global/env.yaml": "machine: { env: { TOKEN: op://lab/patch/token } }\n",
    "more/kube-system/manifests/secret.yaml":
      "apiVersion: v1\nkind: Secret\nmetadata: { name: s }\nstringData: { a: op://lab/manifest/a }\n",
  };
  const set = {
    endpoint: "https://10.102.0.8:6443",
    nodes: nodes("first", "10.102.0", 3, 1),
    apps: ["apps", ".lab/tests/bring-up/files/more"],
  };
  const lab = await Lab.start("bring-up", set, { files });
  const seen: string[] = [];
  const watching = setInterval(() => seen.push(...processes()), 200);
  const text = await step("npm run lab", () => lab.command()).finally(() =>
    clearInterval(watching),
  );
  expect(text).toContain("[10/10] ");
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
  expect(releases.trim().split("\n")).toHaveLength(3);
  expect(readdirSync(join(lab.folder, "backups")), "the first up ends with a backup").toEqual([
    expect.stringMatching(/-first\.db$/),
  ]);

  await step("a second run changes nothing", () => lab.expectNoChanges());
  const status = await lab.spawn("phoebe", ["status"]);
  expect([status.exitCode, status.all]).toEqual([0, expect.stringContaining("first-c1")]);

  await step("no secret is readable anywhere", async () => {
    const secrets = secretsOf(lab);
    expect(secrets.length).toBeGreaterThan(14);
    const printed = {
      up: text + lab.read("logs/pulumi-up.log"),
      preview: await lab.run("pulumi", "preview", "--diff", "--non-interactive"),
      render: await lab.run("phoebe", "render", "--stack", "lab"),
      outputs: await lab.run("pulumi", "stack", "output", "--json"),
      status: status.all,
      arguments: seen.join("\n"),
      state: stateFiles(lab)
        .map((file) => readFileSync(file, "utf8"))
        .join("\n"),
    };
    expect(printed.arguments).toContain("rollout/");
    for (const [place, content] of Object.entries(printed)) {
      for (const [name, secret] of secrets)
        expect(content.includes(secret), `${name} in ${place}`).toBe(false);
    }
    for (const name of ["kubeconfig.lab", "talosconfig.lab"])
      expect(statSync(join(lab.folder, name)).mode & 0o077).toBe(0);
  });

  await step("pulumi destroy stops before anything is gone", async () => {
    const { exitCode, all } = await lab.spawn("pulumi", ["destroy", "--yes", "--non-interactive"]);
    expect([exitCode === 0, all]).toEqual([false, expect.stringContaining("protect")]);
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready", "Ready"]);
  });

  await step("with its state lost, the cluster is taken over as it is", () =>
    lab.expectAdoptedAfterStateLoss(),
  );
});

/** The cluster's own secrets and those that stand in the place of 1Password's, by their names. */
function secretsOf(lab: Lab): [string, string][] {
  const stackFile = parse(lab.read("Pulumi.lab.yaml")) as { config: Record<string, string> };
  const bundle = parse(
    readFileSync(join(root, stackFile.config["phoebe:secrets"] ?? ""), "utf8"),
  ) as Bundle;
  const values = JSON.parse(lab.read("values.json")) as Record<string, string>;
  const own = bundleValues(bundle).filter(([key]) => key !== "cluster.id" && !key.endsWith(".crt"));
  // A key is known by a line of its PEM, too.
  const lines = own.flatMap(([key, value]): [string, string][] =>
    key.endsWith(".key")
      ? [[`${key} as PEM`, Buffer.from(value, "base64").toString("utf8").split("\n")[1] ?? ""]]
      : [],
  );
  return [...own, ...lines, ...Object.entries(values)];
}

/** The arguments of all processes. */
function processes(): string[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ");
      } catch {
        return [];
      }
    });
}

function stateFiles(lab: Lab): string[] {
  const folder = join(lab.folder, "state");
  return readdirSync(folder, { recursive: true, encoding: "utf8" })
    .map((name) => join(folder, name))
    .filter((path) => statSync(path).isFile());
}
