/** What can go wrong while Talos is installed on a machine. */
import { chmodSync, existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";

const untestedVersion = "v1.15.0";

/** phoebe refuses a talosctl that is older than Talos. Returns a PATH with one that looks newer. */
function fakeTalosctlVersion(lab: Lab): string {
  const talosctl = (process.env.PATH ?? "")
    .split(":")
    .map((folder) => join(folder, "talosctl"))
    .find(existsSync);
  lab.write(
    "talosctl",
    `#!/bin/sh
[ "$1" = version ] && [ "$2" = --client ] && exec echo "Tag: ${untestedVersion}"
exec ${talosctl} "$@"
`,
  );
  chmodSync(join(root, lab.path("talosctl")), 0o755);
  return [join(root, lab.path(".")), join(lab.folder, "commands"), process.env.PATH].join(":");
}

test("an installation succeeds after a power cut and a wrong install disk", async () => {
  const [node] = nodes("new", "10.128.0", { controlPlane: 1 });
  const lab = await Lab.start("install", {
    endpoint: "https://10.128.0.11:6443",
    nodes: [node],
    talosVersion: untestedVersion,
    talosContract: "v1.14",
  });
  const env = { PATH: fakeTalosctlVersion(lab) };

  await step("an interruption is detected, and the suggested command wipes the disk", async () => {
    await lab.fault("new-c1", "interrupt-install");
    const output = await lab.expectUpFails(40, env);
    expect(output).toMatch(/The installation of Talos on 127\.128\.0\.11 was interrupted/);
    const [, args = ""] = /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/.exec(output) ?? [];
    await lab.fault("new-c1", "clear");
    await lab.run("talosctl", ...args.split(" "));
    await lab.power("new-c1", "off");
    await lab.power("new-c1", "on");
  });

  await step("a wrong install disk is refused", async () => {
    await lab.configure({ nodes: [{ ...node, generation: 2, installDisk: "/dev/sdz" }] });
    expect(await lab.expectUpFails(15, env)).toMatch(/new-c1: its config selects no disk/);
    expect((await lab.machine("new-c1")).stage).toBe("maintenance");
  });

  await step("a disk that might have needed a driver is reported by Talos", async () => {
    const driver = { apiVersion: "v1alpha1", kind: "KernelModuleConfig", name: "nvme_tcp" };
    lab.write("patches/global/driver.yaml", JSON.stringify(driver));
    expect(await lab.expectUpFails(15, env)).toMatch(
      /new-c1 .*it cannot install Talos: no disk matched the selector/,
    );
    expect((await lab.machine("new-c1")).stage).toBe("booting");
  });

  const { text } = await step("the install disk can be corrected", async () => {
    lab.remove("patches/global/driver.yaml");
    await lab.configure({ nodes: [{ ...node, generation: 2 }] });
    return lab.up(env);
  });

  await step("an untested Talos version is installed with a warning", async () => {
    expect(text).toMatch(
      /talosVersion: v1\.15\.0 is newer than v1\.14, the newest version that phoebe is tested with/,
    );
    expect(await lab.machine("new-c1")).toMatchObject({
      talosVersion: untestedVersion,
      configured: true,
    });
  });
});
