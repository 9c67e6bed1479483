/** The machines are made by the owner's own program, beside the cluster. */
import { expect, test } from "vitest";
import { Lab, nodes, step } from "./lab.ts";

const machines = (
  lab: Lab,
  names: readonly string[],
) => `import * as command from "@pulumi/command";
for (const name of ${JSON.stringify(names)})
  new command.local.Command(name, { create: \`phoebe lab fault \${name} on --dir ${lab.folder}\` });
`;

test("a cluster waits for the machines that its owner's program makes", async () => {
  const [first, ...later] = nodes("vm", "10.153.0", 1, 2);
  if (!first) throw new Error("unreachable");
  const declared = { endpoint: "https://10.153.0.11:6443", allowSchedulingOnControlPlanes: true };
  const lab = await Lab.start("own-machines", { ...declared, nodes: [first] });
  const preview = () => lab.run("pulumi", "preview", "--non-interactive", "--color=never");
  lab.write("machines.ts", machines(lab, ["vm-c1"]));
  await lab.declare({ machines: lab.path("machines.ts") });
  await lab.power("vm-c1", "off");

  await step("a preview says that they are made first", async () => {
    expect(await preview()).toMatch(/Created first: vm-c1\n.*vm-c1 +new: installs Talos/);
    expect(await lab.machine("vm-c1")).toMatchObject({ stage: "off" });
  });
  await step("up makes them, and a cluster of them", async () => {
    await lab.up();
    await lab.isSettled();
  });

  await step("two more", async () => {
    await lab.declare({ nodes: [first, ...later] });
    for (const { hostname } of later) await lab.power(hostname, "off");
    lab.write("machines.ts", machines(lab, ["vm-c1", "vm-w1", "vm-w2"]));
    expect(await preview()).toContain("Created first: vm-w1, vm-w2\n");
    await lab.up();
    await lab.writeCredentials();
    expect(await lab.nodes()).toEqual({ "vm-c1": "Ready", "vm-w1": "Ready", "vm-w2": "Ready" });
  });

  await step("a machine is replaced or deleted only after it is unprotected", async () => {
    const urn = /urn:\S+:Command::vm-w2/.exec(await lab.run("pulumi", "stack", "--show-urns"))?.[0];
    const replace = await lab.begin("pulumi", ["preview", `--replace=${urn}`]);
    expect(replace.all).toMatch(/unable to replace resource .*vm-w2/);
    lab.write("machines.ts", machines(lab, ["vm-c1", "vm-w1"]));
    expect(await lab.fails()).toMatch(/vm-w2.* cannot be deleted\s+because it is protected/);
    await lab.run("pulumi", "state", "unprotect", `${urn}`, "--yes");
    expect((await lab.up()).changes).toMatchObject({ deleted: 1 });
  });
});
