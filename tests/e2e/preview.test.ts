/** What a preview says of each node is what the machines then see. */
import { chmodSync, existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";

const [c1, w1, w2] = nodes("said", "10.140.0", 1, 2);
const document = (kind: string, rest: string) => `apiVersion: v1alpha1\nkind: ${kind}\n${rest}\n`;

test("ten changes of a cluster, each previewed", async () => {
  const older = { talosVersion: "v1.14.0", talosContract: "v1.14", kubernetesVersion: "v1.36.3" };
  const lab = await Lab.start("preview", {
    endpoint: "https://10.140.0.11:6443",
    nodes: [c1, w1, w2],
    ...older,
  });
  lab.write(
    "patches/global/time.yaml",
    document("TimeSyncConfig", "ntp: { servers: [time.example] }"),
  );

  /** Previews a change, makes it, and holds the words against the machines' own count of boots and upgrades. */
  const change = (what: string, words: RegExp, make: () => unknown) =>
    step(what, async () => {
      await make();
      const preview = await lab.run("pulumi", "preview", "--non-interactive", "--color=never");
      const said =
        preview.split("Plan for the nodes, compared with the cluster:").slice(1).at(-1) ?? "";
      expect(said).toMatch(words);
      const before = await lab.machines();
      await lab.up();
      for (const machine of await lab.machines()) {
        const was = before.find(({ name }) => name === machine.name);
        const own = linesOf(said, machine.name);
        const seen = [machine.boots - (was?.boots ?? 0), machine.upgrades - (was?.upgrades ?? 0)];
        const installs = own.some((line) => line.startsWith("new: ")) && !was?.configured ? 1 : 0;
        const reboots = own.filter((line) => line.includes(": reboots")).length;
        const upgrades = own.filter((line) => /(Talos|schematic).*: reboots/.test(line)).length;
        expect(seen, `${machine.name}, of which was said: ${own.join("; ") || "nothing"}`).toEqual([
          installs + reboots,
          upgrades,
        ]);
      }
    });

  await change("bare machines", /said-c1 +new: installs Talos, erasing \/dev\/sda/, () => {});
  await change(
    "a setting that is applied live",
    /said-c1 +config: applied live\s+SysctlConfig: .*"vm.swappiness":"10"/,
    () =>
      lab.write(
        "patches/global/sysctls.yaml",
        document("SysctlConfig", "params: { vm.swappiness: '10' }"),
      ),
  );
  await change(
    "one that needs a reboot, on one node",
    /said-w1 +config: reboots\s+EnvironmentConfig/,
    () =>
      lab.write(
        "patches/nodes/said-w1/environment.yaml",
        document("EnvironmentConfig", "variables: { A: b }"),
      ),
  );
  await change(
    "another Talos",
    /etcd snapshot\n.*said-c1 +Talos 1\.14\.0 → 1\.14\.1: reboots \(the Kubernetes API is down meanwhile/,
    () => lab.configure({ talosVersion: "v1.14.1" }),
  );
  await change("another Kubernetes", /Kubernetes 1\.36\.3 → 1\.37\.3: API servers one by one/, () =>
    lab.configure({ kubernetesVersion: "v1.37.3" }),
  );
  await change("another schematic", /said-w2 +new schematic: reboots/, () =>
    lab.write("schematic.yaml", "customization: { extraKernelArgs: [quiet] }\n"),
  );
  await change(
    "a node that is no longer declared",
    /said-w2 +no longer managed; it keeps running/,
    () => lab.configure({ nodes: [c1, w1] }),
  );
  await change(
    "the same node, declared again",
    /said-w2 +already running: adopted without a change/,
    () => lab.configure({ nodes: [c1, w1, w2] }),
  );
  await change("an app alone", /^$/, () =>
    lab.write(
      "apps/web/manifests/map.yaml",
      "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: a }\ndata: { a: b }\n",
    ),
  );
  await change(
    "all at once",
    /said-c1 +Talos 1\.14\.1 → 1\.14\.2, new schematic: reboots/,
    async () => {
      lab.write("schematic.yaml", "customization: { extraKernelArgs: [debug] }\n");
      lab.remove("patches/nodes/said-w1/environment.yaml");
      await lab.configure({ talosVersion: "v1.14.2" });
    },
  );
  await lab.expectNoChanges();
});

test("a Talos that is newer than this program comes up, with a warning", async () => {
  const newer = {
    talosVersion: "v1.15.0",
    talosContract: "v1.14",
    allowSchedulingOnControlPlanes: true,
  };
  const lab = await Lab.start("newer", {
    endpoint: "https://10.141.0.11:6443",
    nodes: nodes("newer", "10.141.0", 1),
    ...newer,
  });
  lab.write(
    "patches/global/time.yaml",
    document("TimeSyncConfig", "ntp: { servers: [time.example] }"),
  );
  // This talosctl says that it is of that version, too.
  const talosctl = (process.env.PATH ?? "")
    .split(":")
    .map((folder) => join(folder, "talosctl"))
    .find(existsSync);
  lab.write(
    "talosctl",
    `#!/bin/sh\n[ "$1" = version ] && [ "$2" = --client ] && exec echo "Tag: v1.15.0"\nexec ${talosctl} "$@"\n`,
  );
  chmodSync(join(root, lab.path("talosctl")), 0o755);
  const { text } = await lab.up({ PATH: `${join(root, lab.path("."))}:${process.env.PATH}` });
  expect(text).toMatch(
    /talosVersion: v1\.15\.0 is newer than v1\.14, which this program was tried with/,
  );
  expect(await lab.machine("newer-c1")).toMatchObject({
    talosVersion: "v1.15.0",
    configured: true,
  });
});

/** What is said of a node. */
function linesOf(said: string, hostname: string): string[] {
  return said.split("\n").flatMap((line) => {
    const [subject = "", does = ""] = line.trim().split(/ {2,}/);

    return subject === hostname ? [does] : [];
  });
}
