/** Stored data that this version cannot read stops a run, and the advice leads out of that. */
import { expect } from "vitest";
import { configDocument } from "../fixtures.ts";
import { type Lab, step } from "../lab.ts";

/** Needs a cluster that matches its stack, and has this node. */
export async function readUnreadableData(lab: Lab, hostname: string): Promise<void> {
  const failUp = async () => {
    const { exitCode, all } = await lab.spawn("pulumi", ["up", "--yes"]);
    expect(exitCode, all).not.toBe(0);
    expect(all).not.toContain("Updating (");
    return all;
  };
  const importState = async (state: string) => {
    lab.write("state.json", state);
    await lab.run("pulumi", "stack", "import", "--file", lab.path("state.json"));
  };

  await step("a newer format in Pulumi's state stops pulumi up in its preview", async () => {
    const state = await lab.run("pulumi", "stack", "export", "--show-secrets");
    const patch = "patches/worker/unapplied.yaml";
    lab.write(patch, configDocument("SysctlConfig", { params: { "vm.swappiness": "20" } }));
    // First the steps' requests. Then their settings, which only a step that runs would read.
    for (const nextField of ["kind", "nodeTimeoutSeconds"]) {
      const version = new RegExp(String.raw`(?<="format\\+":)\d+(?=,\\+"${nextField})`, "g");
      await importState(state.replaceAll(version, "99"));
      expect(await failUp(), nextField).toContain("was written by a newer version of phoebe");
    }
    lab.remove(patch);
    await importState(state);
    lab.remove("state.json");
  });

  await step("a damaged record stops pulumi up until the printed command has run", async () => {
    const record = `configmap/${await lab.recordNameOf(hostname)}`;
    await lab.kubectl("-nkube-system", "patch", record, '--patch={"data":{"unverified":"{"}}');
    const [, command = ""] = /kubectl (-n kube-system delete .*)/.exec(await failUp()) ?? [];
    await lab.kubectl(...command.trim().split(" "));
    await lab.up();
  });
}
