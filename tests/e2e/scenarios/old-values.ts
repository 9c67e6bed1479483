/** A plan shows the old texts that Pulumi's state records, and reads a state that lacks them. */
import { expect } from "vitest";
import { configDocument } from "../fixtures.ts";
import { type Lab, step } from "../lab.ts";
import { git } from "../repository.ts";

/** Rewrites the steps' requests and results in an exported state as version 0.7.0 stored them. */
function asOlderVersion(state: string): string {
  const rewrite = (text: string): string => {
    // A secret's plain text is JSON within JSON.
    if (text.startsWith('"{')) return JSON.stringify(rewrite(JSON.parse(text)));
    if (!text.startsWith('{"format":')) return text;
    const isNew = (key: string) => key === "literals" || key === "hasChanged";
    const data = JSON.parse(text, (key, value) => (isNew(key) ? undefined : value));
    return JSON.stringify({ ...data, format: data.kind === "rollout" ? 2 : 1 });
  };
  return JSON.stringify(JSON.parse(state), (_, value) =>
    typeof value === "string" ? rewrite(value) : value,
  );
}

/**
 * Needs a cluster that matches its stack, with the worker plan-w1, `talosContract` v1.14, and
 * patches that git does not ignore.
 *
 * @param patches - The real path of the patches' folder.
 */
export async function showOldValues(lab: Lab, patches: string): Promise<void> {
  const write = (gate: string, discards: boolean) => {
    const content = [
      '[plugins."io.containerd.cri.v1.images"]',
      `  discard_unpacked_layers = ${discards}`,
      `  # password = "hunter2-${discards}"`,
    ].join("\n");
    const documents = [
      configDocument("KubeletConfig", { extraArgs: { "feature-gates": `${gate}=true` } }),
      configDocument("CRICustomizationConfig", { name: "images", content }),
    ];
    lab.write("patches/worker/texts.yaml", documents.join("---\n"));
  };

  await step("an edited flag and an edited file show their old and new text", async () => {
    write("firstGate", true);
    await lab.upWithoutCheck();
    await git(patches, "add", ".");
    await git(patches, "commit", "--quiet", "--message=first");
    write("secondGate", false);
    const preview = await lab.preview();
    expect(preview).toContain('feature-gates: "firstGate=true" → "secondGate=true"');
    expect(preview).toMatch(
      /\n +- +discard_unpacked_layers = true\n[^~]*\n +\+ +discard_unpacked_layers = false\n/,
    );
    expect(preview).not.toContain("hunter2");
    write("firstGate", true);
  });

  await step("a state of 0.7.0 changes no node, and the second preview is empty", async () => {
    const state = await lab.run("pulumi", "stack", "export", "--show-secrets");
    const older = asOlderVersion(state);
    expect(state).toMatch(/literals\\+":/);
    expect(older).not.toMatch(/(literals|hasChanged)\\+":/);
    lab.write("state.json", older);
    await lab.run("pulumi", "stack", "import", "--file", lab.path("state.json"));
    lab.remove("state.json");

    const readNodes = async () => {
      const machines = await lab.machines();
      const read = (address: string) => lab.talosctl(address, "get", "machineconfig", "-oyaml");
      const configs = await Promise.all(machines.map(({ address }) => read(address)));
      return { configs, bootIds: machines.map(({ bootID }) => bootID) };
    };
    const before = await readNodes();
    expect(await lab.preview()).toContain("no change; Pulumi only records what is declared");
    await lab.up();
    expect(await readNodes()).toEqual(before);
  });
}
