/** Changes the files and the cluster while `pulumi up` waits at its prompt. */
import { expect } from "vitest";
import { type Lab, type LabNode, step } from "../lab.ts";
import { openTerminal } from "../terminal.ts";

/** Runs `pulumi up` in a terminal with 100 columns, and answers "yes" after `atPrompt`. */
async function upAtPrompt(lab: Lab, atPrompt: () => unknown) {
  const terminal = openTerminal(lab, "pulumi up");
  await terminal.shows(/Do you want to perform this update/);
  await atPrompt();
  terminal.type("yes\r");
  const [preview = "", ...rest] = (await terminal.ended()).text.split("Do you want to perform");
  return { preview, update: rest.join() };
}

/** Needs a running cluster, of which `worker` is a node. */
export async function keepToPreview(lab: Lab, { hostname, address }: LabNode): Promise<void> {
  const patch = "patches/worker/prompt.yaml";
  const { boots } = await lab.machine(hostname);
  lab.write(patch, "machine: { nodeLabels: { zone: a } }\n");

  await step("a node that changes at the prompt gets no more than was shown", async () => {
    const byHand = "machine: { kubelet: { extraArgs: { v: '3' } } }";
    const { preview, update } = await upAtPrompt(lab, () =>
      lab.talosctl(address, "patch", "machineconfig", "--mode=no-reboot", "--patch", byHand),
    );
    expect(preview).toContain("No node reboots. No disk is erased. The Kubernetes API stays up.");
    expect(update).toContain(`${hostname}: it needs more than the preview showed`);
    expect(await lab.machineConfig(address)).not.toContain("zone: a");
  });

  await step("a file that changes at the prompt stops the update", async () => {
    const { update } = await upAtPrompt(lab, () =>
      lab.write(patch, "machine: { env: { A: b } }\n"),
    );
    expect(update).toContain(`It affects node ${hostname}.`);
    expect(await lab.machine(hostname)).toMatchObject({ boots });
  });

  lab.remove(patch);
}
