/** Runs the commands of docs/guides/stop-using-phoebe.md. */
import { globSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { exampleIn } from "../../unit/docs/pages.ts";
import type { Lab } from "../lab.ts";

/**
 * Follows the guide, and then manages the cluster with only the exported files. It needs the stack
 * `phoebe`, which has one node and a release with `lifecycle: crds`, and deletes that stack's state.
 */
export async function stopUsingPhoebe(lab: Lab, hostname: string): Promise<void> {
  const machine = await lab.machine(hostname);
  const folder = join(lab.folder, "exported");
  const env = { KUBECONFIG: join(folder, "kubeconfig"), TALOSCONFIG: join(folder, "talosconfig") };
  const shell = async (script: string, variables: Record<string, string> = env) => {
    const args = ["-euo", "pipefail", "-c", script.replaceAll("~/home-export", folder)];
    const { exitCode, all } = await lab.spawn("bash", args, { env: variables });
    expect(exitCode, all).toBe(0);
    return all;
  };
  const example = (text: string) =>
    exampleIn("stop-using-phoebe", text)
      .replace(/\d+(\.\d+){3}/g, machine.address)
      .replaceAll("--stack home", "--stack phoebe");
  const ownObjects = async () =>
    (await shell("kubectl get configmaps,leases,secrets,pods,jobs -A -o name"))
      .split("\n")
      .filter((name) => name.includes("phoebe") && !name.includes(hostname));

  await shell(example("phoebe kubeconfig"), {});
  const releases = await shell("helm list -A");
  expect((await ownObjects()).join()).toContain("phoebe-crds-");
  await shell(example("pulumi stack rm").replace("stack rm", "stack rm --yes"), {});

  await expect.poll(ownObjects, { timeout: 90_000 }).toEqual([]);
  expect(globSync("state/.pulumi/*/**/*.json*", { cwd: lab.folder })).toEqual([]);
  expect(await shell("helm list -A")).toBe(releases);
  expect(await lab.machine(hostname)).toEqual(machine);

  // The exported secrets issue working credentials, and the exported config is the active one.
  await shell(`talosctl gen config left https://unused:6443 --with-secrets ~/home-export/secrets.yaml \\
    --output-types talosconfig --output ~/home-export/talosconfig --force`);
  const file = join(folder, `${machine.address}.yaml`);
  const talosctl = `talosctl -n ${machine.address} -e ${machine.address}`;
  expect(await shell(`${talosctl} apply-config --dry-run --file ${file}`)).toContain("No changes");
}
