/** `phoebe up` and `phoebe preview`, with the real Pulumi whose events and errors they read. */
import { existsSync, globSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";
import { findLabProcesses } from "./processes.ts";
import { openTerminal } from "./terminal.ts";

const question = /Apply this to the stack lab\?/;

const startLab = (name: string, network: string) =>
  Lab.start(name, {
    endpoint: `https://${network}.11:6443`,
    allowSchedulingOnControlPlanes: true,
    nodes: nodes("up", network, { controlPlane: 1 }),
  });

/** Runs `phoebe up` in a terminal, and answers yes after `atQuestion`. */
async function confirmAfter(lab: Lab, atQuestion: () => unknown) {
  const terminal = openTerminal(lab, "phoebe up");
  await terminal.shows(question);
  await atQuestion();
  terminal.type("yes\r");
  return terminal.ended();
}

async function expectNoLockAndNoProcess(lab: Lab): Promise<void> {
  const findLeftovers = () =>
    findLabProcesses(lab).filter(({ command }) =>
      /pulumi|plugin|cli\/main|lib\/steps|^sleep /.test(command.replace(/ --.*/, "")),
    );
  await expect.poll(findLeftovers, { timeout: 60_000 }).toEqual([]);
  expect(globSync("locks/**/*.json", { cwd: join(lab.folder, "state/.pulumi") })).toEqual([]);
}

/** Hands over the plan of a cluster that needs no change, without the time that a real one takes. */
const idleCluster = `
  const frontEnd = (await import("${root}/lib/clients/pulumi-process.ts")).findFrontEnd();
  const { writeShownPlan } = await import("${root}/lib/operations/front-end.ts");
  const plan = { text: "", verdict: [], releases: [], hasReadCluster: true };
  if (frontEnd) writeShownPlan("${root}", frontEnd, plan);`;

test("phoebe up hides nothing about the user's own resources, and ends Pulumi cleanly", async () => {
  const lab = await startLab("up-resources", "10.197.0");
  vi.stubEnv("LAB_PROGRAM", lab.path("index.ts"));
  onTestFinished(() => void vi.unstubAllEnvs());
  const declare = (resources: Record<string, object>, rest = "") =>
    lab.write(
      "index.ts",
      `import { local } from "@pulumi/command";
      ${idleCluster}
      for (const [name, args] of Object.entries(${JSON.stringify(resources)}))
        new local.Command(name, { create: "true", ...args }, { replaceOnChanges: ["stdin"] });
      ${rest}`,
    );
  const state = () => lab.run("pulumi", "stack", "export");

  await step("a program without the cluster fails", async () => {
    lab.write("index.ts", "export const a = 1;");
    const { exitCode, all } = await lab.spawn("phoebe", ["up", "--yes"]);
    expect([exitCode, all]).toEqual([1, expect.stringContaining("has no TalosCluster")]);
  });

  await step("without a terminal, nothing is confirmed", async () => {
    declare({ dns: {}, vm: { stdin: "a" }, old: {} });
    const { exitCode, all } = await lab.spawn("phoebe", ["up"]);
    expect(all).toMatch(/create +command:local:Command dns.*add --yes/s);
    expect(exitCode).toBe(1);
    expect(await state()).not.toContain("::dns");
  });

  await step("what is typed while the plan is made confirms nothing", async () => {
    const terminal = openTerminal(lab, "phoebe up");
    terminal.type("yq");
    await terminal.shows(question);
    terminal.type("\r");
    expect(await terminal.ended()).toMatchObject({ exitCode: 1 });
    expect(await state()).not.toContain("::dns");
  });

  await step("one correct passphrase serves the preview and the update", async () => {
    const terminal = openTerminal(lab, "phoebe up --yes", { PULUMI_CONFIG_PASSPHRASE_FILE: "" });
    await terminal.shows(/Passphrase of the stack lab/);
    terminal.type("wrong\r");
    await terminal.shows(/That was incorrect/);
    terminal.type(`${lab.read("passphrase").trim()}\r`);
    const { exitCode, text } = await terminal.ended();
    expect(exitCode, text).toBe(0);
    expect(text).toMatch(/Command dns: done/);
    expect(text).not.toContain(lab.read("passphrase").trim());
  });

  await step("an empty plan asks nothing, also after a refresh", async () => {
    expect(await lab.run("phoebe", "up", "--refresh", "--stack", "lab")).toBe("No changes.");
  });

  await step("an update, a replacement, a deletion and an output are listed", async () => {
    declare({ dns: { create: ":" }, vm: { stdin: "b" } }, "export const zone = 'a';");
    const plan = await lab.run("phoebe", "preview");
    expect(plan).toMatch(/update +command:local:Command dns \(create\)/);
    expect(plan).toMatch(/REPLACE +command:local:Command vm \(stdin/);
    expect(plan).toMatch(/DELETE +command:local:Command old$/m);
    expect(plan).toContain("(output zone)");
    expect(await lab.run("phoebe", "up", "--yes")).toMatch(/DELETE +\S+ old: done/);
  });

  await step("a new value of a secret output is stored", async () => {
    const declareToken = (value: string) =>
      declare(
        { dns: { create: ":" }, vm: { stdin: "b" } },
        `export const token = (await import("@pulumi/pulumi")).secret("${value}");`,
      );
    declareToken("first");
    await lab.run("phoebe", "up", "--yes");
    declareToken("second");
    const { text } = await confirmAfter(lab, () => {});
    expect(text).toContain("only stores secret outputs: token");
    expect(await lab.run("pulumi", "stack", "output", "token", "--show-secrets")).toBe("second");
  });

  await step("an edit during the question is not applied unseen", async () => {
    declare({ dns: {}, vm: { stdin: "b" } });
    const { exitCode, text } = await confirmAfter(lab, () => declare({ dns: {} }));
    expect(text).toMatch(/more than the plan showed:\s+DELETE +command:local:Command vm/);
    expect(exitCode).toBe(1);
    expect(await state()).toContain("::vm");
  });

  await step("what a colleague adds during the question is not deleted", async () => {
    declare({});
    const { exitCode, text } = await confirmAfter(lab, async () => {
      declare({ colleague: {} });
      await lab.upWithoutCheck();
      declare({});
    });
    expect(text).toContain("another run has updated the stack");
    expect(exitCode).toBe(1);
    expect(await state()).toContain("::colleague");
  });

  await step("the errors of a provider and of the program are shown", async () => {
    declare({ broken: { create: "echo out of quota >&2; exit 3" } });
    const update = await lab.spawn("phoebe", ["up", "--yes"]);
    expect(update.all).toMatch(/broken: failed\n.*error: .*out of quota.*The update has failed/s);
    expect(update.all).not.toContain("error: update failed");
    declare({}, "throw new Error('no such zone');");
    const preview = await lab.spawn("phoebe", ["preview"]);
    expect(preview.all).toMatch(/no such zone.*The preview has failed/s);
    expect([update.exitCode, preview.exitCode]).toEqual([1, 1]);
  });

  const marker = join(lab.folder, "started");
  declare({ slow: { create: `touch ${marker}; exec sleep 600` } });
  const untilStarted = async () => {
    await expect.poll(() => existsSync(marker), { timeout: 120_000 }).toBe(true);
    rmSync(marker);
  };

  await step("a closed terminal leaves no lock and no process", async () => {
    const terminal = openTerminal(lab, "phoebe up --yes");
    await untilStarted();
    terminal.close();
    await expectNoLockAndNoProcess(lab);
  });

  await step("a second run reports the lock, and SIGKILL releases it", async () => {
    const run = lab.spawn("phoebe", ["up", "--yes"]);
    await untilStarted();
    expect((await lab.spawn("phoebe", ["up"])).all).toMatch(/is locked by .*pulumi cancel/s);
    run.kill("SIGKILL");
    await expectNoLockAndNoProcess(lab);
  });

  const waiting = { create: `touch ${marker}; until rm ${marker}.end; do sleep 1; done` };
  const endWait = () => writeFileSync(`${marker}.end`, "");

  await step("a run under nohup survives the end of its terminal", async () => {
    declare({ waiting });
    const run = lab.spawn("nohup", ["phoebe", "up", "--yes"], { detached: true });
    await untilStarted();
    process.kill(-Number(run.pid), "SIGHUP");
    endWait();
    const { exitCode, all } = await run;
    expect(exitCode, all).toBe(0);
  });

  await step("after Pulumi was killed, one warning mentions its unfinished work", async () => {
    declare({ waiting: { ...waiting, update: `touch ${marker}; exec sleep 600` } });
    const run = lab.spawn("phoebe", ["up", "--yes"]);
    await untilStarted();
    const refusal = await lab.spawn("phoebe", ["up"]);
    process.kill(Number(/process (\d+)/.exec(refusal.all)?.[1]), "SIGKILL");
    await run;
    await lab.run("pulumi", "cancel", "--yes");
    declare({});
    const text = await lab.run("phoebe", "up", "--yes");
    expect(text).toMatch(/has not finished its work on .*waiting/);
    expect(text).not.toContain("AWS");
    await expectNoLockAndNoProcess(lab);
  });
});

test("phoebe up keeps to its plan, and shares a rollout with pulumi up", async () => {
  const lab = await startLab("up-cluster", "10.198.0");
  const patch = "patches/global/edit.yaml";

  await step("a pipe gets the plan, the log's lines and the summary", async () => {
    const text = await lab.run("phoebe", "up", "--yes");
    expect(text).toMatch(/^No node reboots\. Erases \/dev\/sda \(.+\) on up-c1\./);
    expect(text).toMatch(/^installing Talos on up-c1.*^Summary: 1 of 1 node and 1 of 1 release/ms);
    expect(text).not.toMatch(/command:local|phoebe:index|pulumi up/);
    await lab.expectEmptyPreview();
    await lab.writeCredentials();
    expect(await lab.run("phoebe", "up")).toMatch(/^No changes\./);
  });

  await step("a file that changes during the question stops the update", async () => {
    lab.write(patch, "machine: { nodeLabels: { zone: a } }\n");
    const { exitCode, text } = await confirmAfter(lab, () =>
      lab.write(patch, "machine: { nodeLabels: { zone: b } }\n"),
    );
    expect(text).toMatch(/It affects node up-c1\..*run\s+phoebe\s+up\s+--stack\s+lab/s);
    expect(exitCode).toBe(1);
  });

  await step("no update runs without the preview's limits", async () => {
    const { text } = await confirmAfter(lab, () => {
      const [{ pid } = expect.unreachable()] = findLabProcesses(lab, "cli/main.ts up");
      for (const file of globSync(`${root}/.phoebe/previews/*-${pid}-*.json`)) rmSync(file);
    });
    expect(text).toContain("The confirmed plan is no longer in");
  });

  await step("a node that drifts during the question gets no more than was shown", async () => {
    const byHand = "machine: { kubelet: { extraArgs: { v: '3' } } }";
    const { text } = await confirmAfter(lab, () =>
      lab.talosctl("10.198.0.11", "patch", "machineconfig", "--mode=no-reboot", "--patch", byHand),
    );
    expect(text).toContain("up-c1: it needs more than the preview showed");
    expect(await lab.machineConfig("10.198.0.11")).not.toContain("zone: ");
  });

  await step("a stop is printed once, with advice for the command that was used", async () => {
    await lab.configure({ talosVersion: "v1.14.2", nodeTimeout: 20 });
    await lab.fault("up-c1", "refuse-pull");
    const { exitCode, all } = await lab.spawn("phoebe", ["up", "--yes", "--stack", "lab"]);
    expect(all).toMatch(/^Summary: .*pull.*phoebe up --stack lab/ms);
    expect(all).not.toMatch(/phoebe step|update failed|pulumi up/);
    expect(exitCode).toBe(1);
  });

  await step("Ctrl-C during a reboot shows no error, and pulumi up resumes", async () => {
    await lab.fault("up-c1", "clear");
    await lab.configure({ nodeTimeout: 600 });
    const terminal = openTerminal(lab, "phoebe up --yes");
    await terminal.shows(/up-c1 +rebooting/);
    terminal.type("\x03");
    const { exitCode, text } = await terminal.ended();
    expect(text).toMatch(/up-c1 +interrupted.*To resume, run phoebe up --stack lab again\./s);
    expect(text).not.toMatch(/error:|connection refused/);
    expect(exitCode).toBe(130);
    await expectNoLockAndNoProcess(lab);
    await lab.up();
    expect(await lab.machine("up-c1")).toMatchObject({ talosVersion: "v1.14.2" });
  });

  await step("a plan that can only fail asks nothing", async () => {
    const { talosVersion } = await lab.machine("up-c1");
    await lab.configure({ talosVersion: "v1.14.1" });
    const { exitCode, all } = await lab.spawn("phoebe", ["up"]);
    expect(all).toMatch(/^Blocked: .*^ +PHOEBE_ALLOW=downgrade.*could only fail/ms);
    expect(all).not.toContain("add --yes");
    expect(exitCode).toBe(1);
    await lab.configure({ talosVersion });
  });

  await step("an adoption says that no machine was changed", async () => {
    await lab.deleteState();
    const { text } = await lab.upWithoutCheck();
    expect(text).toMatch(/Summary: 1 node adopted in \w+\. No machine was changed\./);
  });

  await step("phoebe reboot without hostnames asks first", async () => {
    const { boots } = await lab.machine("up-c1");
    const terminal = openTerminal(lab, "phoebe reboot");
    await terminal.shows(/up-c1 +reboots \(the Kubernetes API is down.*Reboot the cluster/s);
    terminal.type("\r");
    expect(await terminal.ended()).toMatchObject({ exitCode: 1 });
    expect(await lab.machine("up-c1")).toMatchObject({ boots });
  });

  await step("a cluster that is switched off passes neither a drift check nor a run", async () => {
    await lab.configure({ nodeTimeout: 60 });
    await lab.power("up-c1", "off");
    const check = await lab.spawn("pulumi", ["preview", "--expect-no-changes", "-s", "lab"]);
    expect(check.all).toMatch(/cannot be ruled out.*phoebe status --stack lab/);
    const run = await lab.spawn("phoebe", ["up", "--yes"]);
    expect(run.all).toMatch(/\[outage] no node can be reached.*connection/s);
    expect([check.failed, run.failed]).toEqual([true, true]);
  });
});
