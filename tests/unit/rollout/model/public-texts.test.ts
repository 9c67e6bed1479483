/** Tests that machine configs and Helm values follow the same rules about git. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { hasWordsFrom } from "../../../../lib/config/secrets/repository-texts.ts";
import { literalsOf } from "../../../../lib/machine-config/literals.ts";
import { changedValues } from "../../../../lib/releases/values.ts";
import {
  hideQuotedValues,
  showEdit,
  showValueChanges,
} from "../../../../lib/rollout/model/show-changes.ts";

afterEach(() => vi.unstubAllEnvs());

const repository = {
  isCommitted: hasWordsFrom(() => "a: committed"),
  isInWorkingTree: hasWordsFrom(() => "a: committed draft"),
};

function showConfig(before: object, after: object, hasIgnoredPatch = false): string {
  const [active = "", target = ""] = [before, after].map((machine) => JSON.stringify({ machine }));
  const literals = { before: literalsOf(active, active), after: literalsOf(target, target) };
  return JSON.stringify(
    showEdit(active, target, { ...(!hasIgnoredPatch && literals), repository }),
  );
}

const showHelm = (before: object, after: object) =>
  JSON.stringify(showValueChanges(changedValues(before, after), [], true, repository));

describe.each([
  ["a flag", showConfig, (note: string) => ({ kubelet: { extraArgs: { note } } })],
  ["a label", showConfig, (note: string) => ({ nodeLabels: { note } })],
  ["a file", showConfig, (note: string) => ({ files: [{ content: `a = 1\na = ${note}\n` }] })],
  ["a Helm value", showHelm, (note: string) => ({ note })],
])("%s", (_, show: typeof showConfig, setting) => {
  test.each([
    ["committed", "a terminal", "old and new"],
    ["committed", "a saved plan", "old and new"],
    ["draft", "a terminal", "new"],
    ["draft", "a saved plan", ""],
    ["ignored", "a terminal", ""],
    ["ignored", "a saved plan", ""],
  ])("that is %s is shown in %s as: %s", (text, output, expected) => {
    if (output === "a saved plan") vi.stubEnv("PHOEBE_SAVE_PLAN", "plan.json");
    const sides = {
      old: show(setting(text), {}, text === "ignored"),
      new: show({}, setting(text), text === "ignored"),
    };
    const shown = Object.entries(sides).flatMap(([side, json]) =>
      json.includes(text) ? side : [],
    );
    expect(shown.join(" and ")).toBe(expected);
  });
});

test("a caller that knows no repository shows no text", () => {
  const changes = changedValues({ note: "first" }, { note: "second" });
  const configs = ["first", "second"].map((note) => `machine: { nodeLabels: { note: ${note} } }`);
  const shown = [showValueChanges(changes, [], true), showEdit(configs[0] ?? "", configs[1] ?? "")];
  expect(JSON.stringify(shown)).not.toMatch(/first|second/);
});

test("a job's log has no name, private address or large number that git lacks", () => {
  const machine = {
    registries: { mirrors: { "home.example": { endpoints: ["192.168.7.7"] } } },
    kubelet: { extraConfig: { account: 123456789012 } },
  };
  expect(showConfig(machine, {}, true)).toMatch(/home\.example.*192\.168\.7\.7/);
  vi.stubEnv("GITHUB_RUN_ID", "1");
  expect(showConfig(machine, {}, true) + showConfig({}, machine, true)).not.toMatch(
    /home\.example|192\.168|123456789012/,
  );
});

test.each([
  ["a variable's value", { environment: ["KEY=tskey-auth-abcdef"] }, "tskey-auth-abcdef"],
  ["one word of a file", { content: "MONITOR ups 1 monuser Xk29fjq8 secondary\n" }, "Xk29fjq8"],
])("an error does not quote %s", (_, config, secret) => {
  expect(hideQuotedValues(`${secret} is wrong`, [JSON.stringify(config)])).toBe(
    "(redacted) is wrong",
  );
});
