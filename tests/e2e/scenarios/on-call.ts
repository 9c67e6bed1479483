/** What a colleague does without the cluster's secrets. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { parseAllDocuments } from "yaml";
import { type Lab, step } from "../lab.ts";

/** Needs a healthy cluster with Cilium and Talos 1.14 or later, and credentials. */
export async function actOnCall(lab: Lab, hostname: string, project: string): Promise<void> {
  const manifest = await lab.run("phoebe", "roles");
  await lab.apply(...parseAllDocuments(manifest).map((document) => document.toJS()));
  const issue = async (kind: string, role: string) => {
    const file = join(lab.folder, `${kind}.${role.replaceAll(":", "-")}`);
    await lab.run("phoebe", kind, "--role", role, "--out", file);
    return `--${kind}=${file}`;
  };
  const as = (talos: string, kubernetes: string) =>
    Promise.all([issue("talosconfig", talos), issue("kubeconfig", kubernetes)]);
  const reader = await as("os:reader", "reader");

  await step("a reader's status knows of a snapshot that another computer has taken", async () => {
    const snapshot = await lab.run("phoebe", "backup", ...(await as("os:etcd:backup", "backup")));
    rmSync(join(project, snapshot));
    expect(await lab.expectHealthy(...reader)).toMatch(
      /run the declared versions.*Not compared.*machine configs.*cilium.*not in this checkout/s,
    );
  });

  await step("an operator reboots a node, and a reader cannot", async () => {
    const operator = await as("os:operator", "operator");
    const { bootID } = await lab.machine(hostname);
    const refusalOf = async (...flags: string[]) =>
      (await lab.spawn("phoebe", ["reboot", hostname, ...flags])).all;
    expect(await refusalOf(reader[0], operator[1])).toContain("needs a talosconfig with the role");
    expect(await refusalOf(operator[0], reader[1])).toContain("may not evict pods");
    const { exitCode, all } = await lab.spawn("phoebe", ["reboot", hostname, ...operator]);
    expect(exitCode, all).toBe(0);
    // An API server that is starting refuses /readyz until it has read the roles.
    expect(all).not.toMatch(/cannot \w+ resource|not authorized|skipped the check/);
    expect((await lab.machine(hostname)).bootID).not.toBe(bootID);
    await lab.expectHealthy();
  });
}
