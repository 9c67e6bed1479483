/** What the lab makes of a stack file. */
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { projectRoot as root } from "../../config/paths.ts";
import { assignMachines } from "../../lab/hardware.ts";
import { deriveStack, type Lab } from "../../lab/stack.ts";

const lab = (stack: string, set: Record<string, string> = {}): Lab => ({
  ...{ stack, set, factory: "127.0.0.1:20000", endpoint: "", tools: "", build: [], machines: [] },
});
function folder(parent = join(root, ".lab/tests")): string {
  mkdirSync(parent, { recursive: true });
  const made = mkdtempSync(join(parent, "lab-"));
  onTestFinished(() => rmSync(made, { recursive: true }));
  return made;
}

test("addresses move to this computer, and all else stays", () => {
  const here = folder();
  writeFileSync(join(here, "Pulumi.homelab.yaml"), "encryptionsalt: v1:salt\nconfig: {}\n");
  const { cluster, text } = deriveStack(
    here,
    lab("homelab", { kubernetesVersion: "v1.36.3", maxUnavailableWorkers: "2" }),
  );
  expect(cluster).toMatchObject({
    endpoint: "https://127.168.1.100:6443",
    kubernetesVersion: "v1.36.3",
    maxUnavailableWorkers: 2,
  });
  expect(cluster.nodes.map(({ address }) => address)).toEqual([
    "127.168.1.101",
    "127.168.1.102",
    "127.168.1.103",
  ]);
  const derived = parse(text);
  expect(derived.encryptionsalt).toBe("v1:salt");
  expect(derived.config).toMatchObject({
    "phoebe:imageFactoryUrl": "http://127.0.0.1:20000",
    "phoebe:patches": "stacks/homelab/patches",
  });
});

test("what would leave this computer, or is a secret, is refused with what to do", () => {
  const refused = (set: Record<string, string>) => () => deriveStack(folder(), lab("lab", set));
  expect(refused({ chartMirror: "https://charts.example" })).toThrow(
    /chartMirror: .*must be a loopback address/,
  );
  expect(refused({ drainTimeout: "{ secure: v1:abc }" })).toThrow(/drainTimeout: is encrypted/);
  expect(refused({ nodez: "1" })).toThrow(/nodez: is not a known key; did you mean nodes/);
});

test("a reset deletes nothing outside of the project's .lab", async () => {
  const here = folder(tmpdir());
  writeFileSync(join(here, "kept"), "");
  const reset = await execa("node", ["cli/main.ts", "lab", "reset", "--dir", here], {
    cwd: root,
    reject: false,
  });
  expect([reset.exitCode, reset.stderr]).toEqual([
    1,
    expect.stringContaining("the folder must be inside"),
  ]);
  expect(existsSync(join(here, "kept"))).toBe(true);
});

test("a machine is what is at an address, whatever its node is called", () => {
  const remembered = lab("lab");
  const { cluster } = deriveStack(folder(), remembered);
  assignMachines(remembered, cluster, { "lab-k-work-01": "nuc" });
  expect(remembered.machines).toHaveLength(4);
  expect(remembered.machines[3]).toMatchObject({
    name: "lab-k-work-01",
    address: "127.90.0.21",
    hardware: "nuc",
    off: false,
  });

  const [first, ...others] = cluster.nodes;
  if (!first) throw new Error("unreachable");
  const renamed = { ...first, hostname: "other", installDisk: "disk.serial == 'S1'" };
  assignMachines(remembered, { ...cluster, nodes: [renamed, ...others.slice(1)] }, {});
  expect(remembered.machines.map(({ name, off }) => `${name} ${off}`)).toEqual([
    ...["lab-k-ctrl-01 false", "lab-k-ctrl-02 false", "lab-k-ctrl-03 false", "lab-k-work-01 false"],
  ]);
  expect(remembered.machines[0]?.disk).toEqual({ serial: "S1" });

  remembered.stack = "home";
  assignMachines(remembered, { ...cluster, nodes: [renamed] }, {});
  expect(remembered.machines.map(({ off }) => off)).toEqual([false, true, true, true]);
});
