/**
 * `phoebe init` inspects three different machines, and writes a working stack named "table". The
 * disk serials and devices come from the lab's hardware profiles: a NUC, a Ryzen PC and a Pi.
 */
import { existsSync, readFileSync, rmSync, statSync, watch } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { Lab, root, step } from "./lab.ts";

const stackFile = join(root, "Pulumi.table.yaml");
const folder = join(root, "stacks/table");
const deleteStackFiles = () => {
  for (const path of [stackFile, folder, join(root, "stacks/.table")])
    rmSync(path, { recursive: true, force: true });
};

test("new machines become a cluster", async () => {
  deleteStackFiles();
  onTestFinished(deleteStackFiles);
  const addresses = ["10.142.0.11", "10.142.0.12", "10.142.0.13"];
  const nodes = addresses.map((address, index) => {
    const identity = {
      hostname: `table-${index + 1}`,
      address,
      arch: index === 2 ? "arm64" : "amd64",
    };
    return { ...identity, role: "controlplane", installDisk: "/dev/sda" };
  });
  const settings = { endpoint: "https://10.142.0.11:6443", nodes };
  const lab = await Lab.start("init", settings, {
    hardware: { "table-1": "nuc", "table-2": "ryzen", "table-3": "rpi" },
  });
  const init = (...args: string[]) =>
    lab.spawn("phoebe", ["init", "127.142.0.0/24", "--stack", "table", ...args]);
  const answers = [
    "--install-disk",
    "127.142.0.12=50026B76856F1A9C",
    "--vip",
    "127.142.0.8",
    "--addresses",
    "127.142.0.11,127.142.0.12,127.142.0.13",
  ];

  await step("without a terminal, it lists the missing options and writes nothing", async () => {
    const { exitCode, all } = await init();
    expect([exitCode, all]).toEqual([
      1,
      expect.stringMatching(/has data.*Add --install-disk 127\.142\.0\.12=.*Add --vip/s),
    ]);
    expect([existsSync(stackFile), existsSync(folder)]).toEqual([false, false]);
  });

  await step("a kill leaves no partial files", async () => {
    const killed = init(...answers);
    const watcher = watch(join(root, "stacks"), () => killed.kill("SIGKILL"));
    expect((await killed.finally(() => watcher.close())).signal).toBe("SIGKILL");
    if (existsSync(stackFile)) expect(existsSync(folder)).toBe(true);
    if (existsSync(folder)) expect(existsSync(join(folder, "talsecret.yaml"))).toBe(true);
    const untracked = await lab.run("git", "ls-files", "--others", "--exclude-standard", "stacks");
    expect(untracked).not.toContain("talsecret.yaml");
    for (const path of [stackFile, folder]) rmSync(path, { recursive: true, force: true });
  });

  await step("it selects a disk and extensions for each machine", async () => {
    const { exitCode, all } = await init(...answers);
    expect([exitCode, all]).toEqual([
      0,
      expect.stringContaining("pulumi stack select --create --stack table"),
    ]);
    const { config } = parse(readFileSync(stackFile, "utf8")) as {
      config: Record<string, { installDisk: string; pin?: object; eraseData?: string[] }[]>;
    };
    expect(config["phoebe:nodes"]?.map(({ installDisk }) => installDisk)).toEqual([
      'disk.serial == "S64DNL0T824555N"',
      'disk.serial == "50026B76856F1A9C"',
      'disk.serial == "0x5b2d7a11"',
    ]);
    // Only the second machine has another system, whose three partitions are listed.
    expect(config["phoebe:nodes"]?.map(({ eraseData }) => eraseData?.length)).toEqual([
      undefined,
      3,
      undefined,
    ]);
    expect(config["phoebe:nodes"]?.map(({ pin }) => pin)).toEqual([
      { mac: "48:21:0b:3a:5c:01", serial: "GEAN31500A1B" },
      { mac: "7c:83:34:b8:20:7e", serial: "SER5800H2203" },
      { mac: "dc:a6:32:0f:11:42" },
    ]);
    expect(readFileSync(join(folder, "patches/nodes/table-1/network.yaml"), "utf8")).toMatch(
      /127.142.0.11\/24.*gateway: 127.142.0.1\n.*nameservers:\s+- address: 127.142.0.1\n/s,
    );
    const schematics = [1, 2, 3].map((number) =>
      parse(readFileSync(join(folder, `schematics/table-${number}.yaml`), "utf8")),
    );
    const withExtensions = (...names: string[]) => ({
      customization: {
        systemExtensions: { officialExtensions: names.map((name) => `siderolabs/${name}`) },
      },
    });
    expect(schematics).toMatchObject([
      withExtensions("intel-ucode", "i915"),
      withExtensions("amd-ucode", "amdgpu", "realtek-firmware"),
      { overlay: { name: "rpi_generic" } },
    ]);
    expect(statSync(join(folder, "talsecret.yaml")).mode & 0o077).toBe(0);
    expect((await init(...answers)).all).toContain("Pulumi.table.yaml already exists");
  });

  await step("its stack comes up, and each machine runs from its disk", async () => {
    await lab.selectStack("table");
    await lab.up();
    for (const name of ["kubeconfig", "talosconfig"]) await lab.run("phoebe", name, "--merge");
    expect(await lab.nodeStatuses()).toEqual({
      "table-1": "Ready",
      "table-2": "Ready",
      "table-3": "Ready",
    });
    expect(lab.read("kubeconfig.table")).toContain("https://127.142.0.8:6443");
    const volumes = await Promise.all(
      addresses.map((address) => lab.talosctl(address, "get", "discoveredvolumes")),
    );
    expect(volumes.map((table) => /(\S+)p\d+ .* META/.exec(table)?.[1])).toEqual([
      "nvme1n1",
      "nvme0n1",
      "mmcblk0",
    ]);
  });

  await step("a reader's talosconfig can list services, but not reboot", async () => {
    await lab.run("phoebe", "talosconfig", "--merge", "--role=os:reader");
    expect(await lab.run("talosctl", "service")).toContain("kubelet");
    await expect(lab.run("talosctl", "reboot", "--wait=false")).rejects.toThrow("not authorized");
  });

  await step("an edit of the stack file shows in status and in the next preview", async () => {
    await lab.run("pulumi", "config", "set", "talosVersion", "v1.14.8");
    expect(readFileSync(stackFile, "utf8")).toContain("phoebe:talosVersion: v1.14.8");
    expect((await lab.spawn("phoebe", ["status"])).all).toContain("1.14.7 → 1.14.8");
    expect(await lab.preview()).toContain("Talos 1.14.7 → 1.14.8: reboots");
  });
});
