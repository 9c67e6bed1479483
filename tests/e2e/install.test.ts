/** What can go wrong while Talos is installed on a machine. */

import { expect, onTestFinished, test, vi } from "vitest";
import { truncateToMinor } from "../../lib/util/versions.ts";
import { nextTalos, publishNextTalosctl } from "../support/talosctl-release.ts";
import { oneLine } from "./assertions.ts";
import { Lab, nodes, step } from "./lab.ts";

test("an installation succeeds after a power cut and a wrong install disk", async () => {
  for (const [name, value] of Object.entries(await publishNextTalosctl())) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
  const [node] = nodes("new", "10.128.0", { controlPlane: 1 });
  const lab = await Lab.start(
    "install",
    {
      endpoint: "https://10.128.0.11:6443",
      nodes: [node],
      talosVersion: nextTalos,
      talosContract: "v1.14",
      allow: [`check/unknown-talos/${truncateToMinor(nextTalos)}`],
    },
    { hardware: { "new-c1": "plain" } },
  );

  await step("an interruption is detected, and the suggested command wipes the disk", async () => {
    await lab.fault("new-c1", "interrupt-install");
    const output = await lab.expectUpFails(40);
    expect(oneLine(output)).toMatch(/The installation of Talos on new-c1 .* was interrupted/);
    const [, args = ""] = /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/.exec(output) ?? [];
    await lab.fault("new-c1", "clear");
    await lab.run("talosctl", ...args.split(" "));
    await lab.power("new-c1", "off");
    await lab.power("new-c1", "on");
  });

  await step("a disk that might have needed a driver is reported by Talos", async () => {
    const unseen = { installDisk: "/dev/sdz", eraseData: ["unseen-disk"] };
    await lab.configure({ nodes: [{ ...node, generation: 2, ...unseen }] });
    const driver = { apiVersion: "v1alpha1", kind: "KernelModuleConfig", name: "nvme_tcp" };
    lab.write("patches/global/driver.yaml", JSON.stringify(driver));
    expect(oneLine(await lab.expectUpFails(15))).toMatch(
      /new-c1 .*it cannot install Talos: no disk matched the selector/,
    );
    expect((await lab.machine("new-c1")).stage).toBe("booting");
  });

  const { text } = await step("the install disk can be corrected", async () => {
    lab.remove("patches/global/driver.yaml");
    await lab.configure({ nodes: [{ ...node, generation: 2 }] });
    return lab.up();
  });

  await step(
    "a Talos newer than the lab's own talosctl is installed, with an override",
    async () => {
      expect(text).toContain("unknown-talos");
      expect(await lab.machine("new-c1")).toMatchObject({
        talosVersion: nextTalos,
        configured: true,
      });
    },
  );
});
