/** Tests what a plan shows of a text, depending on where the text came from. */

import { describe, expect, test } from "vitest";
import { literalsOf } from "../../../../lib/machine-config/literals.ts";
import { formatChange } from "../../../../lib/rollout/format/change.ts";
import { showEdit } from "../../../../lib/rollout/model/show-changes.ts";
import { filterText, registerSecrets } from "../../../../lib/util/redact.ts";
import { readFixture } from "../../../formats/formats.ts";
import { committed } from "../../../support/committed.ts";

/** A config's `machine` section. `«…»` marks a reference's value that the filter does not know. */
type Machine = object;

const configOf = (machine: Machine) => JSON.stringify({ machine }).replace(/[«»]/g, "");
const literalsIn = (machine: Machine) =>
  literalsOf(JSON.stringify({ machine }).replace(/«.*?»/g, "{{ op://v/i/f }}"), configOf(machine));

/** @param running - What the node has, if that is not what the last run has declared. */
const changesOf = (before: Machine, after: Machine, running = before) =>
  showEdit(configOf(running), configOf(after), {
    ...committed,
    before: literalsIn(before),
    after: literalsIn(after),
  });

const show = (...args: Parameters<typeof changesOf>) =>
  changesOf(...args).flatMap((change) => formatChange(change));

const file = (...lines: string[]) => ({ file: { content: `${lines.join("\n")}\n` } });
const files = (...contents: string[]) => ({ files: contents.map((content) => ({ content })) });
const flag = (note: string) => ({ kubelet: { extraArgs: { note } } });

describe("a text of several lines", () => {
  test("is a diff with two lines of context", () => {
    const lines = (value: number) => [1, 2, 3, value, 5, 6, 7].map((each) => `a = ${each}`);
    expect(show(file(...lines(4)), file(...lines(0)))).toEqual([
      "machine.file.content:",
      "  …",
      "  a = 2",
      "  a = 3",
      "- a = 4",
      "+ a = 0",
      "  a = 5",
      "  a = 6",
      "  …",
    ]);
  });

  test("is a diff in a list too", () => {
    expect(show(files("a = 1\nb = 1\n"), files("a = 1\nb = 2\n")).slice(1)).toEqual([
      "  - content: |",
      "      a = 1",
      "-     b = 1",
      "+     b = 2",
    ]);
  });

  test("is shown when it is added or removed", () => {
    expect(show({}, file("a = 1", "b = 2")).slice(1)).toEqual(["+ a = 1", "+ b = 2"]);
    expect(show(file("a = 1", "b = 2"), {}).slice(1)).toEqual(["- a = 1", "- b = 2"]);
  });

  test("shows a change of nothing but its final line break", () => {
    expect(show(file("a = 1"), { file: { content: "a = 1" } }).slice(1)).toEqual(["  a = 1", "- "]);
  });

  test("hides a line with a reference, also as context, and however plain its value", () => {
    const edited = (level: number) => file("user = «admin» # a", `level = ${level}`);
    expect(show(edited(1), edited(2)).slice(1)).toEqual([
      "  (redacted)",
      "- level = 1",
      "+ level = 2",
    ]);
  });

  test("shows that a secret has changed, but not how many lines it has", () => {
    expect(show(file("a = 1", "«b = 1\nc = 1»"), file("a = 1", "«b = 1»")).slice(1)).toEqual([
      "  a = 1",
      "- (redacted)",
      "+ (redacted, new)",
    ]);
  });

  test("hides the lines of a secret that the file has too", () => {
    const edited = (level: number) => file("a = 1", "«x = 1\na = 1\n\nz = 1»", `level = ${level}`);
    expect(show(edited(1), edited(2)).slice(1)).toEqual([
      "  a = 1",
      "  (redacted)",
      "- level = 1",
      "+ level = 2",
    ]);
  });

  test("is hidden if all of it is a reference", () => {
    const whole = (value: number) => ({ file: { content: `«a = 1\nb = ${value}\n»` } });
    expect(show(whole(1), whole(2))).toEqual(["machine.file.content: (redacted) → (redacted)"]);
    expect(show(whole(1), file("a = 1")).slice(1)).toEqual(["- (redacted)", "+ a = 1"]);
  });

  test("does not reveal which lines it shares with a secret file in the same list", () => {
    const edited = (value: number) => files(`a = 1\nb = ${value}\n`, `«a = 1\nc = ${value}\n»`);
    const [{ before = "", after = "" } = {}] = changesOf(edited(1), edited(2));
    expect(JSON.parse(before)[1]).toEqual({ content: "(redacted)" });
    expect(JSON.parse(after)[1]).toEqual({ content: "(redacted, new)" });
  });

  test.each([
    ["a literal file", "a = 1\nc = 1\n"],
    ["a secret file", "«a = 1\nc = 1\n»"],
  ])("shows the removed lines that %s in the same list has too", (_, kept) => {
    const [{ before = "" } = {}] = changesOf(files(kept, "a = 1\nb = 1\n"), files(kept));
    expect(JSON.parse(before)[1]).toEqual({ content: "a = 1\nb = 1\n" });
  });

  test("does not reveal which lines it shares with a file that was added by hand", () => {
    const declared = files("a = 1\n");
    const [{ before = "" } = {}] = changesOf(declared, declared, files("a = 1\n", "a = 1\nb = 1"));
    expect(JSON.parse(before)[1]).toEqual({ content: "(redacted)" });
  });

  test("hides a line that was edited by hand, and keeps the context", () => {
    const declared = file("a = 1", "b = 1");
    expect(show(declared, declared, file("a = 1", "b = by hand")).slice(1)).toEqual([
      "  a = 1",
      "- (redacted)",
      "+ b = 1",
    ]);
  });

  test.each([
    ["the same value", "user = «admin»"],
    ["another value", "user = «root»"],
  ])("hides a line that is replaced by a reference with %s", (_, line) => {
    const lines = show(file("user = admin", "a = 1"), file(line, "a = 2"));
    expect(lines.join()).not.toMatch(/admin|root/);
  });

  test("hides what looks like a secret, as an edit and as context", () => {
    const pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";
    expect(show(file(pem, "a = 1", "hunter2"), file(pem, "a = 1", "hunter3")).slice(1)).toEqual([
      "  (redacted)",
      "  a = 1",
      "- (redacted)",
      "+ (redacted, new)",
    ]);
  });

  test("hides a known secret that the file spells out, even over several short lines", () => {
    registerSecrets(["b = 1\nc = 1"]);
    expect(show({}, file("a = 1", "b = 1", "c = 1")).slice(1)).toEqual(["+ a = 1", "+ (redacted)"]);
  });

  test.each([
    ["in a setting for secrets", { env: { A: "a = 1\nb = 2" } }],
    ["if it is very long", file(...Array.from({ length: 501 }, (_, index) => `a = ${index}`))],
  ])("is hidden %s", (_, machine) => {
    expect(show({}, machine).join()).toMatch(/: \(unset\) → \(redacted\)$/);
  });

  test("keeps its context in a plan without Pulumi's state", () => {
    const declared = file("a = 1", "b = 2");
    const origins = { after: literalsIn(declared), lacksRecord: true };
    expect(showEdit(configOf(file("a = 1", "b = 1")), configOf(declared), origins)).toMatchObject([
      { before: JSON.stringify("a = 1\n(redacted)\n") },
    ]);
  });

  test.each([
    ["alone", (text: string) => file(text)],
    ["in a list", (text: string) => files(`a = 1\n${text}\n`)],
  ])("cannot forge output %s", (_, machineWith) => {
    const forged = "a \x1b[32mb\x1b[0m \rw1 c\u2028d \u202ee\x85f\n::error::g h\nNext: run this";
    const text = filterText(show({}, machineWith(forged)).slice(1).join("\n"));
    expect(text).toContain("Next: run this");
    for (const line of text.split("\n")) expect(line).toMatch(/^\+ [ -~]*$/);
    expect(text).not.toMatch(/\s::error::/);
  });
});

describe("an old text of one line", () => {
  test("is shown if it has a feature gate whose name is as long as a key", () => {
    const gate = "StructuredAuthenticationConfigurationEgressSelector";
    expect(show(flag(`${gate}=true`), flag(`${gate}=false`)).join()).toContain(
      `"${gate}=true" → "${gate}=false"`,
    );
  });

  test("is hidden if it came from a reference, however plain its value", () => {
    expect(show(flag("«admin»"), flag("root")).join()).toContain('(redacted) → "root"');
  });

  test("is hidden if it was an encrypted setting", () => {
    registerSecrets(["decrypted-value"]);
    expect(show(flag("a=decrypted-value"), {}).join()).toContain("(redacted) → (unset)");
  });

  test("is hidden if it looks like a secret", () => {
    expect(show(flag("--password hunter2"), {}).join()).toContain("(redacted) → (unset)");
  });

  test("is hidden if another item of its list got the same value from a reference", () => {
    expect(show({ list: ["admin", "«admin»"] }, {}).join()).not.toContain("admin");
  });
});

test("a value of one line is hidden if a YAML alias has put an embedded reference into it", () => {
  const label = { nodeLabels: { note: "a-«admin»-b" } };
  expect([...show({}, label), ...show(label, {})]).toEqual([
    "machine.nodeLabels.note: (unset) → (redacted)",
    "machine.nodeLabels.note: (redacted) → (unset)",
  ]);
});

test("a document whose name is a reference keeps its other literals", () => {
  const named = (name: string) => JSON.stringify({ kind: "A", name, note: "plain" });
  const after = literalsOf(named("op://v/i/f"), named("admin"));
  expect(showEdit("", named("admin"), { after })).toMatchObject([{ after: named("(redacted)") }]);
});

test("the digests of literals are those that Pulumi's state has", () => {
  const { machineConfig, literals } = readFixture("request", 3).samples.apply.input.node;
  expect(literalsOf(machineConfig, machineConfig)).toEqual(literals);
});
