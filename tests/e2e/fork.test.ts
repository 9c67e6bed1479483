/** An owner's fork gets a newer phoebe. */
import { appendFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { commit, git, makeFork } from "./fork.ts";
import { Lab, step } from "./lab.ts";

test("a newer phoebe changes nothing in an owner's cluster", async () => {
  const { phoebe, fork } = await makeFork();
  const node = {
    hostname: "home-1",
    role: "controlplane",
    address: "10.152.0.11",
    installDisk: "/dev/sda",
  };
  const set = {
    endpoint: "https://10.152.0.11:6443",
    nodes: [node],
    allowSchedulingOnControlPlanes: true,
  };
  const lab = await Lab.start("fork", set, { project: fork });
  await step("its owner has a stack", async () => {
    const project = join(fork, "Pulumi.yaml");
    writeFileSync(project, readFileSync(project, "utf8").replace("name: phoebe", "name: clusters")); // as `pulumi new` does
    await lab.run("phoebe", "init", "127.152.0.11", "--stack", "home");
    await commit(fork);
    await lab.select("home");
    await lab.up();
  });

  await step("phoebe moves on, also in what it brings for a cluster", async () => {
    for (const file of [
      "schematic.yaml",
      "apps/kube-system/cilium/values.yaml",
      "Pulumi.lab.yaml",
      "README.md",
      "CHANGELOG.md",
    ])
      appendFileSync(join(phoebe, file), "# newer\n");
    writeFileSync(
      join(phoebe, "patches/global/newer.yaml"),
      'machine: { sysctls: { newer: "1" } }\n',
    );
    writeFileSync(join(phoebe, "apps/kube-system/cilium/values.yaml"), "newer: true\n");
    rmSync(join(phoebe, "apps/flux-system"), { recursive: true });
    await commit(phoebe);
  });

  await step("the fork takes it as the README says", async () => {
    await git(fork, "pull", "--no-rebase", "--no-edit", phoebe, "main");
    expect(existsSync(join(fork, "patches/global/newer.yaml"))).toBe(true);
    await lab.isSettled();
  });
});
