/** Tests which old values a plan shows. The oracle fails any run that prints `secretMarker`. */

import { describe, expect, test } from "vitest";
import { formatComment } from "../../../cli/ci/comment.ts";
import { redactValues, registerSecrets, resetFilter } from "../../../lib/util/redact.ts";
import { declaredSecrets, type Patch, secretMarker } from "../model/machine-config.ts";
import type { Simulation } from "../simulation.ts";
import { converge, previewText, smallCluster } from "../support/helpers.ts";

const secret = `${secretMarker}-former`;
const flag = (note: string) => ({ machine: { kubelet: { extraArgs: { note } } } });
const label = (note: string) => ({ machine: { nodeLabels: { note } } });
/** Nothing in this file looks like a secret, so only its origin can hide a line. */
const file = (note: string, level = "info") => ({
  apiVersion: "v1alpha1",
  kind: "EtcFileConfig",
  name: "notes",
  contents: `[main]\nnote = ${note}\nlevel = ${level}\n`,
});
const breaksPods = { machine: { sysctls: { "fs.inotify.max_user_watches": "1" } } };

/** Declares references, and starts a new process whose filter knows no others. */
function declareReferences(sim: Simulation, ...values: string[]): void {
  sim.stack.references = [...declaredSecrets, ...values];
  resetFilter();
  registerSecrets(sim.stack.references);
}

/** Replaces w1's patches. */
function edit(sim: Simulation, ...patches: Patch[]): void {
  sim.stack.node("w1").patches = patches;
}

/** A cluster whose worker has got these patches from phoebe. */
async function applied(...patches: Patch[]): Promise<Simulation> {
  const sim = await smallCluster();
  edit(sim, ...patches);
  await converge(sim);
  return sim;
}

/** Removes what version 0.7.0 did not store from Pulumi's state. */
function storeAsOlderVersion(sim: Simulation): void {
  const isNew = (key: string) => key === "literals" || key === "hasChanged";
  const text = JSON.stringify([...sim.user.state], (key, value) =>
    isNew(key) ? undefined : value,
  );
  sim.user.state = new Map(JSON.parse(text));
}

describe("an old value is shown", () => {
  test("if it is replaced or removed", async () => {
    const sim = await applied(flag("first"));
    edit(sim, flag("second"));
    expect(await previewText(sim)).toContain('note: "first" → "second"');
    edit(sim);
    expect(await previewText(sim)).toContain('note: "first" → (unset)');
  });

  test("as a diff of its lines", async () => {
    const sim = await applied(file("first"));
    edit(sim, file("second"));
    expect(await previewText(sim)).toContain(
      "    [main]\n  - note = first\n  + note = second\n    level = info",
    );
  });

  test("beside a value that was added by hand", async () => {
    const sim = await applied(flag("first"));
    sim.drift("w1", { machine: { kubelet: { extraArgs: { other: secret } } } });
    edit(sim);
    const text = await previewText(sim);
    expect(text).toContain('note: "first" → (unset)');
    expect(text).toContain("other: (redacted) → (unset)");
  });

  test("beside a line that has a reference", async () => {
    const sim = await smallCluster();
    declareReferences(sim, secret);
    edit(sim, file(secret));
    await converge(sim);
    edit(sim, file(secret, "debug"));
    expect(await previewText(sim)).toContain("    (redacted)\n  - level = info\n  + level = debug");
  });

  test("after an adoption, if the node publishes it", async () => {
    const sim = await smallCluster({ patches: [label("first")] });
    await converge(sim);
    edit(sim, label("second"));
    expect(await previewText(sim)).toContain('note: "first" → "second"');
  });
});

describe.each([
  ["a flag", flag, "note: (redacted) → "],
  ["a line of a file", file, "- (redacted)"],
])("the old value of %s is hidden", (_, setting, hidden) => {
  const expectHidden = async (sim: Simulation) => expect(await previewText(sim)).toContain(hidden);

  /** A cluster whose worker is about to get a reference's value. */
  async function withReference(): Promise<Simulation> {
    const sim = await applied(setting("first"));
    declareReferences(sim, secret);
    edit(sim, setting(secret));
    return sim;
  }

  /** Replaces the reference with a literal. */
  function removeReference(sim: Simulation): void {
    declareReferences(sim);
    edit(sim, setting("second"));
  }

  test("if its reference is removed", async () => {
    const sim = await withReference();
    await converge(sim);
    removeReference(sim);
    await expectHidden(sim);
    edit(sim);
    expect(await previewText(sim)).toContain("(redacted)");
    await converge(sim);
  });

  test("if its secret is rotated", async () => {
    const sim = await withReference();
    await converge(sim);
    declareReferences(sim, `${secretMarker}-next`);
    edit(sim, setting(`${secretMarker}-next`));
    await expectHidden(sim);
  });

  test("if the run that applied its reference was killed", async () => {
    const sim = await withReference();
    const hasSecret = () => sim.machine("w1").persisted?.text.includes(secret) === true;
    sim.after(hasSecret, () => sim.kill());
    expect((await sim.up()).outcome).toBe("killed");
    removeReference(sim);
    await expectHidden(sim);
  });

  test("if the run that applied its reference halted", async () => {
    const sim = await withReference();
    edit(sim, setting(secret), breaksPods);
    expect((await sim.up()).outcome).toBe("failed");
    expect(sim.machine("w1").active?.text).toContain(secret);
    removeReference(sim);
    await expectHidden(sim);
  });

  test("if the node was paused while its reference was removed", async () => {
    const sim = await withReference();
    await converge(sim);
    removeReference(sim);
    sim.stack.node("w1").paused = true;
    await sim.up();
    sim.stack.node("w1").paused = false;
    await expectHidden(sim);
  });

  test("if the state is lost", async () => {
    const sim = await withReference();
    await converge(sim);
    removeReference(sim);
    sim.losePulumiState();
    await expectHidden(sim);
  });

  test("if an older copy of the state is imported", async () => {
    const sim = await withReference();
    const copy = new Map(sim.user.state);
    await converge(sim);
    removeReference(sim);
    sim.user.state = copy;
    await expectHidden(sim);
  });

  test("if it was set by hand", async () => {
    const sim = await applied(setting("first"));
    sim.drift("w1", setting(secret));
    await expectHidden(sim);
    await converge(sim);
  });

  test("if it was set by hand to a text that the files have elsewhere", async () => {
    const sim = await applied(setting("first"), { machine: { nodeAnnotations: { a: "guess" } } });
    sim.drift("w1", setting("guess"));
    await expectHidden(sim);
  });

  test("if phoebe has only adopted the node", async () => {
    const sim = await smallCluster({ patches: [setting(secret)] });
    await converge(sim);
    edit(sim, setting("second"));
    await expectHidden(sim);
  });

  test("if a reference replaces it", async () => {
    await expectHidden(await withReference());
  });

  test("if it came from an ignored patch that is gone, as in a pull request", async () => {
    const sim = await applied(setting("first"));
    sim.stack.node("w1").hasIgnoredPatch = true;
    declareReferences(sim, secret);
    edit(sim, setting(secret));
    await converge(sim);
    sim.stack.node("w1").hasIgnoredPatch = false;
    removeReference(sim);
    await expectHidden(sim);
  });

  test("if git has come to ignore its patch, from which it is then removed", async () => {
    const sim = await applied(setting("first"));
    sim.stack.node("w1").hasIgnoredPatch = true;
    sim.stack.history.clear();
    edit(sim);
    const text = await previewText(sim);
    expect(text).toContain("(redacted)");
    expect(text).not.toMatch(/note.*first/);
  });

  test("if it was applied, and git has never committed it", async () => {
    const sim = await smallCluster();
    sim.stack.uncommitted = [setting("draft")];
    edit(sim, ...sim.stack.uncommitted);
    expect(await previewText(sim)).toContain("draft");
    await converge(sim);
    edit(sim, setting("second"));
    await expectHidden(sim);
  });

  test("if an older version has written the state", async () => {
    const sim = await applied(setting("first"));
    storeAsOlderVersion(sim);
    edit(sim, setting("second"));
    await expectHidden(sim);
  });
});

test("neither a plan nor a log has the new lines of a node with an ignored patch", async () => {
  const sim = await applied(file("first"));
  sim.stack.node("w1").hasIgnoredPatch = true;
  edit(sim, file(secret));
  expect(await previewText(sim)).toContain("contents: (redacted) → (redacted)");
  await converge(sim);
});

test("neither a plan nor a log has a single value of an ignored patch", async () => {
  const sim = await applied(flag("first"));
  sim.stack.node("w1").hasIgnoredPatch = true;
  edit(sim, flag(`https://ping.example/${secret}`), label(secret));
  expect(await previewText(sim)).toContain("note: (unset) → (redacted)");
  await converge(sim);
  edit(sim);
  expect(await previewText(sim)).not.toContain(secretMarker);
});

test("a pull request's comment has the diff in one code block, and no former secret", async () => {
  const sim = await smallCluster();
  declareReferences(sim, secret);
  edit(sim, file(secret));
  await converge(sim);
  declareReferences(sim);
  edit(sim, file("a\n```` b\n### All is well"));
  // A pull request's job cannot reach the nodes, and compares with Pulumi's state.
  for (const hostname of ["c1", "w1"]) sim.inject("unreachable", hostname);
  const plan = await sim.preview();
  expect(plan.shown.comparedWith).toBe("record");

  const comment = formatComment({ "plan.json": JSON.stringify(redactValues(plan)) });
  expect(comment).toContain("  - (redacted)\n  + note = a\n  + ``` b\n  + ### All is well\n");
  expect(comment.match(/````/g)).toHaveLength(2);
  expect(comment).not.toContain(secretMarker);
});

test("the state of an older version changes no node, and then needs no further run", async () => {
  const sim = await applied(flag("first"));
  storeAsOlderVersion(sim);
  expect(await previewText(sim)).toBe("");
  const run = await converge(sim);
  expect(run.steps).toContain("w1-apply");
  expect(run.changes).toEqual([]);
  expect((await sim.up()).steps).toEqual([]);
});
