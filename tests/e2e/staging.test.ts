/** Two stacks of one node each, which share their patches. Production follows staging. */
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { toPulumiConfig } from "../../lib/config/settings.ts";
import { configDocument } from "./fixtures.ts";
import { Lab, nodes, step } from "./lab.ts";
import { commit, copyRepository, git } from "./repository.ts";
import { upgradeAndRestore } from "./scenarios/newest-talos.ts";
import { actOnCall } from "./scenarios/on-call.ts";

const stackFile = (name: string, network: string, more: object = {}) =>
  stringify({
    config: toPulumiConfig({
      clusterName: name,
      endpoint: `https://${network}.11:6443`,
      talosVersion: "v1.14.1",
      talosContract: "v1.14",
      kubernetesVersion: "v1.37.3",
      nodes: nodes(name, network, {}),
      patches: ["team/patches", `team/${name}`],
      apps: "team/apps",
      ...more,
    }),
  });

const sysctl = (name: string, value: string) =>
  configDocument("SysctlConfig", { params: { [name]: value } });
const flag = (name: string) => configDocument("KubeletConfig", { extraArgs: { [name]: "77" } });

test("a shared patch reaches production only after staging has passed it", async () => {
  const project = await copyRepository();
  const write = (file: string, text: string) => {
    mkdirSync(dirname(join(project, file)), { recursive: true });
    writeFileSync(join(project, file), text);
  };
  write("Pulumi.staging.yaml", stackFile("staging", "10.161.0"));
  write("Pulumi.production.yaml", stackFile("production", "10.162.0", { follows: "staging" }));
  write("team/patches/global/sysctls.yaml", sysctl("vm.swappiness", "10"));
  for (const name of ["staging", "production"]) write(`team/${name}/.gitkeep`, "");
  for (const path of ["apps/kube-system/namespace.yaml", "apps/kube-system/cilium"])
    cpSync(join(project, path), join(project, "team", path), { recursive: true });
  await commit(project);

  const staging = await Lab.start("staging", {}, { stack: "staging", project });
  const production = await Lab.start(
    "production",
    { follows: "staging" },
    { stack: "production", project },
  );
  // Each lab has its own backend and passphrase. Production gets staging's state, but no key to it.
  const state = "state/.pulumi/stacks/phoebe/staging.json";
  symlinkSync(join(staging.folder, state), join(production.folder, state));
  const configOfProduction = () => production.machineConfig("10.162.0.11");

  await step("both clusters come up, in order", async () => {
    await staging.upWithoutCheck();
    await production.upWithoutCheck();
    await production.writeCredentials();
  });

  const refusal = await step(
    "a bad shared patch halts on staging, and production is refused",
    async () => {
      const before = await configOfProduction();
      write("team/patches/global/kubelet.yaml", flag("no-such-flag"));
      await commit(project);
      expect(await staging.expectUpFails()).toContain("no-such-flag");
      const { exitCode, all } = await production.spawnUp();
      expect(all).toMatch(/\[follows].*has failed with team\/patches\/global\/kubelet.yaml/s);
      expect([exitCode, await configOfProduction()]).toEqual([1, before]);
      expect((await production.spawn("phoebe", ["status"])).all).toContain("[follows]");
      return all;
    },
  );

  await step("a hotfix reaches production meanwhile, and the halted patch does not", async () => {
    const [, recipe = ""] = /git (switch --create hotfix \w+)/.exec(refusal) ?? [];
    await git(project, ...recipe.split(" "));
    write("team/patches/global/sysctls.yaml", sysctl("vm.swappiness", "23"));
    await commit(project);
    await production.upWithoutCheck({ PHOEBE_ALLOW: "check/follows" });
    const config = await configOfProduction();
    expect(config).toMatch(/vm.swappiness: "?23/);
    expect(config).not.toContain("no-such-flag");
    await git(project, "switch", "--quiet", "main");
    expect((await production.spawnUp()).all).toContain("[behind-checkout]");
    await git(project, "merge", "--quiet", "--no-edit", "hotfix");
  });

  await step("its correction reaches both, in order", async () => {
    write("team/patches/global/kubelet.yaml", flag("max-pods"));
    await commit(project);
    expect(await production.preview()).toContain("has not applied");
    await staging.up();
    await production.configure({ follows: { stack: "staging", for: "48h" } });
    expect(await production.preview()).toMatch(/has run .* for \d+[sm] of the required 48h/);
    await production.configure({ follows: { stack: "staging", for: "1s" } });
    await production.up();
    expect(await configOfProduction()).toContain("max-pods");
  });

  await step("a checkout that is behind is refused", async () => {
    await git(project, "checkout", "--quiet", "HEAD~2");
    expect((await staging.spawnUp()).all).toContain("[behind-checkout]");
    await git(project, "checkout", "--quiet", "main");
  });

  await actOnCall(production, "production-c1", project);

  await production.stop();
  await staging.writeCredentials();
  await upgradeAndRestore(staging, "staging-c1");
});
