/** The rules for the remedies of a stop, for every code, and the wording of a stop. */
import { describe, expect, test } from "vitest";
import { catalog, type StopCode } from "../../../../lib/rollout/stop/catalog.ts";
import { StopError } from "../../../../lib/rollout/stop/error.ts";
import type { Remedy } from "../../../../lib/rollout/stop/remedy.ts";
import { describeRemedy, riskOf } from "../../../../lib/rollout/stop/remedy-text.ts";
import { remediesOf, type Stop } from "../../../../lib/rollout/stop/stop.ts";
import { formatStop } from "../../../../lib/rollout/stop/stop-text.ts";

/** The kinds of remedies, from the least risky to the most. It is written independently of the code. */
const kinds: readonly (readonly Remedy["action"][])[] = [
  ["run-again", "wait"],
  ["bring-back", "repair", "check-boot-order", "uncordon"],
  ["go-back"],
  ["fix", "edit", "pin-version", "set-version", "unpause", "redeclare", "up"],
  ["pause"],
  [
    "edit-on-node",
    "reset-at-console",
    "wipe-disk",
    "reinstall",
    "remove-node",
    "restore",
    "give-up",
    "command",
  ],
  ["erase-data", "allow"],
];
const kindOf = ({ action }: Remedy) => kinds.findIndex((actions) => actions.includes(action));

const bypass: Remedy = { action: "allow", names: ["skip/drain/w1"], in: "run", kept: [] };
const goBack: Remedy = {
  action: "go-back",
  running: [],
  previous: {},
  allow: [],
  isPartial: false,
};

describe.each(Object.keys(catalog) as StopCode[])("the stop %s", (code) => {
  const stop: Stop = {
    code,
    nodes: [{ hostname: "w1", address: "192.0.2.21" }],
    about: "v1.14.2",
    waited: { what: "w1", seconds: 600 },
    facts: ["a fact"],
  };

  test("orders its remedies by risk, so that a bypass is last", () => {
    const remedies = remediesOf({ ...stop, remedies: [bypass, goBack, { action: "fix" }] });
    const ranks = remedies.map(kindOf);
    expect(ranks).not.toContain(-1);
    expect(ranks).toEqual(ranks.toSorted());
    expect(remedies.at(-1)).toEqual(bypass);
  });

  test("never has a bypass as its only remedy, and states the bypass's risk", () => {
    const withBypass = { ...stop, remedies: [bypass] };
    expect(remediesOf(withBypass)[0]?.action).not.toBe("allow");
    expect(formatStop(withBypass).join("\n")).toContain(
      "reboots the node with its pods still running",
    );
  });

  test("begins with running again if its cause can end by itself", () => {
    const [first] = remediesOf({ ...stop, remedies: [bypass, goBack], mayClear: true });
    expect(first && kindOf(first)).toBe(0);
  });

  test("has a headline and a remedy, also without nodes", () => {
    for (const each of [stop, { ...stop, nodes: [] }]) {
      expect(remediesOf(each)).not.toEqual([]);
      expect(formatStop(each)[0]).toMatch(/\w/);
    }
    expect(formatStop(stop).join("\n")).not.toMatch(/undefined|\[object/);
  });
});

test.each([
  ["node/w1/disk/sdb", "can make every other node lose that disk too"],
  ["node/w1/pod-start", "can spread the problem to the other nodes"],
  ["longhorn/longhorn-system/pvc-1", "can lose data"],
  ["skip/checks/w1@1a2b", "interrupts whatever your health checks protect"],
  ["pdb/apps/api", "deletes those pods"],
  ["quorum/two-nodes", "takes the Kubernetes API down each time a member restarts"],
])("allowing %s says that it %s, for one run and in the stack file", (name, risk) => {
  expect(riskOf(name)).toBe(risk);
  for (const where of ["run", "stack file"] as const)
    expect(describeRemedy({ action: "allow", names: [name], in: where, kept: [] })[0]).toContain(
      risk,
    );
});

test("the names of several remedies become one command, which keeps what was allowed already", () => {
  const allow = (name: string): Remedy => ({
    ...bypass,
    names: [name],
    kept: ["check/image-drift/w2"],
  });
  const stop: Stop = { code: "halted", remedies: [allow("pod/a/b"), allow("pod/a/c")] };
  expect(formatStop(stop, { command: "PHOEBE_ALLOW=check/image-drift/w2 pulumi up" })).toContain(
    "     PHOEBE_ALLOW=check/image-drift/w2,pod/a/b,pod/a/c pulumi up",
  );
});

test("a long fact keeps its subject and the cause at its end", () => {
  const fact = `w1: no pod starts: ${"rpc error: failed to create the sandbox: ".repeat(9)}no runtime for "nvidia" is configured`;
  const [, line = ""] = formatStop({ code: "rolled-back", facts: [fact] }, { maxFactLength: 180 });
  expect(line).toMatch(/^- w1: no pod starts: .* … .*no runtime for "nvidia" is configured$/);
  expect(line.length).toBeLessThanOrEqual(182);
});

test("a second remedy to wait keeps the limit of the first", () => {
  const remedies = remediesOf({ code: "not-reset", remedies: [{ action: "wait" }] });
  expect(remedies[0]).toEqual({ action: "wait", limit: "phoebe:nodeTimeout" });
});

test("an error keeps only the name and address of a declared node, which has secrets", () => {
  const node = { hostname: "w1", address: "192.0.2.21", machineConfig: "token: secret" };
  expect(JSON.stringify(new StopError({ code: "no-answer", nodes: [node] }).stop)).not.toContain(
    "secret",
  );
});

test("no remedy pauses or removes a node that the rollout may have broken", () => {
  const remedies: Remedy[] = [
    { action: "pause", hostnames: ["c1", "w1"] },
    { action: "remove-node", because: "damaged", hostnames: ["c1"] },
  ];
  expect(remediesOf({ code: "halted", remedies, suspects: ["c1"] })).toEqual([
    { action: "pause", hostnames: ["w1"] },
  ]);
});
