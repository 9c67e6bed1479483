/** `phoebe rehearse`: an owner sees an upgrade happen before it does, on the cluster's own data. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { readStackFile } from "../../config/load.ts";
import { commit, git, makeFork } from "./fork.ts";
import { Lab, nodes, step } from "./lab.ts";
import { longhorn, longhornObject } from "./storage.ts";

/** A repository that has one chart, with an object that says which. */
async function repository(folder: string): Promise<{ url: string; close: () => void }> {
  mkdirSync(join(folder, "hello/templates"), { recursive: true });
  writeFileSync(join(folder, "hello/Chart.yaml"), "apiVersion: v2\nname: hello\nversion: 1.0.0\n");
  const map = {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: "hello" },
    data: { version: "1.0.0" },
  };
  writeFileSync(join(folder, "hello/templates/map.yaml"), stringify(map));
  const archive = execFileSync("tar", ["-cz", "-C", folder, "hello"]);
  const index = stringify({ entries: { hello: [{ version: "1.0.0", urls: ["hello.tgz"] }] } });
  const server = createServer(
    ({ url }, response) => void response.end(url === "/index.yaml" ? index : archive),
  );
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    close: () => server.close(),
  };
}

test("an upgrade, and one that fails", async () => {
  const { fork } = await makeFork();
  const set = {
    endpoint: "https://10.157.0.11:6443",
    nodes: nodes("home", "10.157.0", 1, 1),
    allowSchedulingOnControlPlanes: true,
  };
  const lab = await Lab.start("rehearse", set, { project: fork });
  const stackFile = join(fork, "Pulumi.home.yaml");
  const edit = (from: string | RegExp, to: string) =>
    writeFileSync(stackFile, readFileSync(stackFile, "utf8").replace(from, to));
  const snapshot = await step(
    "a cluster whose owner still uses what the next Kubernetes drops",
    async () => {
      await lab.run("phoebe", "init", "127.157.0.11", "127.157.0.21", "--stack", "home");
      edit(/talosVersion: .*/, "talosVersion: v1.14.0");
      edit(/kubernetesVersion: .*/, "kubernetesVersion: v1.36.3");
      const extraArgs = { "runtime-config": "storage.k8s.io/v1beta1=true" };
      mkdirSync(join(fork, "stacks/home/patches/controller"), { recursive: true });
      const patch = stringify({ apiVersion: "v1alpha1", kind: "KubeAPIServerConfig", extraArgs });
      writeFileSync(join(fork, "stacks/home/patches/controller/beta.yaml"), patch);
      // A lab makes no real machines, and has no use for their password.
      edit("config:\n", "config:\n  proxmox:password: { secure: v1:a:b }\n");
      writeFileSync(join(fork, "index.ts"), 'throw new Error("a real machine");\n');
      const charts = await repository(lab.folder);
      const release = {
        chart: "hello",
        version: "1.0.0",
        repository: charts.url,
        lifecycle: "managed",
      };
      mkdirSync(join(fork, "stacks/home/apps/web/hello"), { recursive: true });
      writeFileSync(join(fork, "stacks/home/apps/web/hello/release.yaml"), stringify(release));
      await commit(fork);
      await lab.select("home");
      charts.close(); // it was downloaded
      await lab.declare({ secrets: "stacks/home/talsecret.yaml" });
      await lab.up();
      await lab.writeCredentials();
      const classes = {
        ...{
          apiVersion: "storage.k8s.io/v1beta1",
          kind: "VolumeAttributesClass",
          metadata: { name: "fast" },
          driverName: "example.org",
        },
        parameters: { speed: "fast" },
      };
      const apply = async (...objects: object[]) => {
        writeFileSync(
          join(lab.folder, "objects.yaml"),
          objects.map((each) => stringify(each)).join("---\n"),
        );
        await lab.kubectl("apply", "--filename", join(lab.folder, "objects.yaml"));
      };
      await apply(classes, ...longhorn);
      await lab.kubectl("wait", "--for=condition=Established", "crd/volumes.longhorn.io");
      await apply(longhornObject("Volume", "media", { status: { robustness: "degraded" } }));
      expect(
        await lab.kubectl(
          "get",
          "configmap",
          "hello",
          "--namespace=web",
          "--output=jsonpath={.data.version}",
        ),
      ).toBe("1.0.0");
      return join(fork, (await lab.run("phoebe", "backup")).trim());
    },
  );
  const rehearse = (...args: string[]) =>
    execa("node", ["cli/main.ts", "rehearse", "--stack", "home", ...args], {
      cwd: fork,
      reject: false,
      all: true,
    });

  await step("nothing to rehearse", async () => {
    expect((await rehearse()).all).toMatch(/Nothing here differs from HEAD/);
  });
  await step(
    "the next Talos and Kubernetes, and another time server, while the cluster runs and a volume heals",
    async () => {
      edit("v1.14.0", "v1.14.1");
      edit("v1.36.3", "v1.37.3");
      mkdirSync(join(fork, "stacks/home/patches/global"), { recursive: true });
      const time = {
        apiVersion: "v1alpha1",
        kind: "TimeSyncConfig",
        ntp: { servers: ["time.example"] },
      };
      writeFileSync(join(fork, "stacks/home/patches/global/time.yaml"), stringify(time));
      const before = await lab.machines();
      // On this computer the cluster has the addresses that the rehearsal would use.
      const { nodes: declared } = readStackFile(fork, "Pulumi.home.yaml");
      const elsewhere = JSON.stringify(declared).replaceAll("127.157.", "127.158.");
      const { exitCode, all } = await rehearse(
        "--set",
        `nodes=${elsewhere}`,
        "--set",
        "endpoint=https://127.158.0.11:6443",
      );
      expect([exitCode, all]).toEqual([
        0,
        expect.stringMatching(
          /Rehearsed: 2 nodes went from Talos v1\.14\.0 to v1\.14\.1, 2 nodes were reconfigured, Kubernetes went from v1\.36\.3 to v1\.37\.3, nothing else changed/,
        ),
      ]);
      expect(all).toMatch(/The restored cluster has \d{3} objects of \d+ kinds/);
      expect(all).toContain(
        "VolumeAttributesClass fast: kubectl-client-side-apply writes it as storage.k8s.io/v1beta1, which Kubernetes 1.37 removed",
      );
      expect(all).toMatch(/Reboots wait for healthy storage\. Longhorn: media is degraded/);
      expect(await lab.machines(), "no real machine notices").toEqual(before);
      expect(readdirSync(join(fork, "backups")), "its own snapshot is gone").toEqual([]);
    },
  );
  await lab.stop();
  await step("a Talos that Image Factory does not have", async () => {
    edit(/talosVersion: .*/, "talosVersion: v1.14.99");
    const { exitCode, all } = await rehearse("--snapshot", snapshot);
    expect([exitCode, all]).toEqual([
      1,
      expect.stringMatching(
        /The rehearsal failed after \d+ s: home-\w+ .* was not touched, because it cannot pull \S+: manifest unknown/,
      ),
    ]);
  });
  const isClean = async () => {
    expect(readdirSync(join(fork, ".lab")).filter((name) => name.startsWith("rehearsal"))).toEqual(
      [],
    );
    expect((await git(fork, "worktree", "list")).split("\n")).toHaveLength(1);
  };
  await isClean();
  await step("interrupted", async () => {
    const run = rehearse("--no-data");
    await expect
      .poll(() => existsSync(join(fork, ".lab/rehearsal/control.sock")), { timeout: 60_000 })
      .toBe(true);
    run.kill("SIGTERM");
    expect((await run).all).toMatch(/The rehearsal failed after \d+ s: it was interrupted/);
    await isClean();
  });
});
