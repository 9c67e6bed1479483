/** Most machines were a node before. They become nodes of this cluster without anybody walking to them. */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

const [c1, c2, c3, c4, c5, c6, w1] = nodes("used", "10.113.0", 6, 1);

test("machines with another Talos, another schematic or another cluster's data on their disks", async () => {
  const set = { endpoint: "https://10.113.0.8:6443", nodes: [c1, c2, c3, w1], nodeTimeout: 100 };
  const lab = await Lab.start("used", set, { files: virtualIpPatch("10.113.0.8") });
  const isAsDeclared = async () => {
    const status = await lab.spawn("phoebe", ["status"]);
    expect(status.exitCode, status.all).toBe(0);
  };

  await step("four machines that were reset from another cluster become one", async () => {
    for (const name of ["used-c1", "used-w1"]) await lab.fault(name, "used@v1.14.0");
    for (const name of ["used-c2", "used-c3"]) await lab.fault(name, "used@v1.13.3");
    await lab.up();
    await lab.writeCredentials();
    await isAsDeclared();
  });

  await step("a fifth one joins", async () => {
    await lab.configure({ nodes: [c1, c2, c3, c4, w1] });
    await lab.fault("used-c4", "used@v1.14.0");
    await lab.up();
    await isAsDeclared();
  });

  await step("an older Talos cannot join, and the command that is printed helps", async () => {
    await lab.configure({ nodes: [c1, c2, c3, c4, c5, w1] });
    await lab.fault("used-c5", "used@v1.13.3");
    await doAsTold(lab, /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/);
    await lab.power("used-c5", "off");
    await lab.power("used-c5", "on");
    await lab.up();
    await isAsDeclared();
  });

  await step(
    "another cluster's data is not started with, and the command that is printed helps",
    async () => {
      // A cluster of one, whose node loses its configuration and keeps its data.
      const other = {
        endpoint: "https://10.113.0.16:6443",
        nodes: [c6],
        allowSchedulingOnControlPlanes: true,
      };
      const another = await Lab.start("used-other", other);
      await another.up();
      await another.writeCredentials();
      await another.talosctl(
        "10.113.0.16",
        "reset",
        "--system-labels-to-wipe=STATE",
        "--reboot",
        "--graceful=false",
        "--wait=false",
      );
      await expect
        .poll(async () => (await another.machine("used-c6")).stage, { timeout: 20_000 })
        .toBe("maintenance");
      await another.stop();
      cpSync(join(another.folder, "machines/used-c6"), join(lab.folder, "machines/used-c6"), {
        recursive: true,
      });
      await lab.configure({ nodes: [c1, c2, c3, c4, c5, c6, w1] });
      await doAsTold(lab, /talosctl (-n \S+ wipe disk .*? --drop-partition)/);
      await lab.up();
      await isAsDeclared();
    },
  );
});

/** `pulumi up` fails and says by which command it is mended, which is run. */
async function doAsTold(lab: Lab, command: RegExp): Promise<void> {
  const said = await lab.expectUpFails();
  const [, args = expect.unreachable(said)] = command.exec(said) ?? [];
  await lab.run("talosctl", ...args.split(" "));
}
