/** Holds the stored formats to their frozen fixtures, and tests how unreadable data is reported. */
import { globSync, readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { fromState } from "../../../lib/steps/stored.ts";
import { fromStored, type StoredFormat, toStored } from "../../../lib/util/stored.ts";
import { type FormatName, formats, listFields, readFixture } from "../../formats/formats.ts";
import halts from "../../formats/stored-by-0.9.0.json" with { type: "json" };

const place = { name: "The data", ifDamaged: "Delete it." };

test("every format of the package has fixtures", () => {
  const names = globSync("{lib,cli,components}/**/*.ts").flatMap((file) =>
    [...readFileSync(file, "utf8").matchAll(/const (\w+)Format = \{\s+version:/g)].map(
      ([, name]) => name,
    ),
  );
  expect(names.sort()).toEqual(Object.keys(formats).sort());
});

describe.each(Object.keys(formats) as FormatName[])("the format of the %s", (name) => {
  const format: StoredFormat<object> = formats[name];
  const samplesOf = (version: number) => Object.values(readFixture(name, version).samples);
  const [sample] = samplesOf(format.version);

  test("has not changed without a new version", () => {
    const advice = "Raise the version and add a fixture, as CONTRIBUTING.md describes";
    expect(listFields(format), advice).toEqual(readFixture(name, format.version).fields);
  });

  test("reads what every version has stored", () => {
    for (let version = 1; version <= format.version; version++) {
      expect(samplesOf(version)).not.toEqual([]);
      for (const stored of samplesOf(version)) fromStored(format, JSON.stringify(stored), place);
    }
  });

  test("asks for an update if the data is newer", () => {
    expect(() => fromStored(format, { ...sample, format: format.version + 1 }, place)).toThrow(
      /^The data was written by a newer version of phoebe.*Update phoebe/s,
    );
  });

  test("counts the data as damaged if any field has another type", () => {
    for (const key of Object.keys(sample))
      expect(() => fromStored(format, { ...sample, [key]: [[null]] }, place), key).toThrow(
        /^The data is damaged.*Delete it/s,
      );
  });
});

test.each([undefined, "", "{", "null", "7", "[]", "{}", '{"format":0}', '{"format":"1.5"}'])(
  "%j is damaged, and not empty",
  (stored) => expect(() => fromStored(formats.result, stored, place)).toThrow("is damaged"),
);

test.each(['{"format":1,"runId":"hunter2"', '{"format":1,"generation":"hunter2"}'])(
  "the error for %s quotes no value",
  (stored) => expect(() => fromStored(formats.result, stored, place)).toThrow(/^(?!.*hunter2)/s),
);

test.each([
  { unverified: "" },
  { unverified: '{"kind":"other"}' },
  { unverified: '{"kind":"upgrade","healthBefore":{"bootId":"a"}}' },
  { installed: "one-word" },
  ...["-1", "0", "0.5", "Infinity"].map((generation) => ({ generation })),
])("a node's record with %j is damaged", (values) => {
  expect(() => fromStored(formats.record, { format: "1", ...values }, place)).toThrow("is damaged");
});

describe("the halt in a baseline of format 3", () => {
  const calm = {
    ...readFixture("baseline", 3).samples.fix,
    haltedOn: [],
    regressions: {},
    awaitsProbes: false,
  };
  const read = (fields: object) => fromStored(formats.baseline, { ...calm, ...fields }, place).halt;
  const standing = (...nodes: string[]) => ({ state: "standing", nodes });

  test.each([
    ["is absent without a list of nodes", { haltedOn: undefined }, undefined],
    ["stands if it names a node", { haltedOn: ["w2"] }, standing("w2")],
    ["stands if a regression is recorded", { regressions: { a: 1 } }, standing()],
    ["stands if a release awaits the probes", { awaitsProbes: true }, standing()],
    [
      "stands if one release is not rolled out",
      { releases: [...calm.releases, { name: "a/b", templates: [] }] },
      standing(),
    ],
    ["has cleared if every release has passed", {}, { state: "cleared" }],
    [
      "has cleared if only nodes await the probes",
      { releases: undefined, awaitsProbes: true },
      { state: "cleared" },
    ],
  ])("%s", (_, fields, expected) => expect(read(fields)).toEqual(expected));

  test.each([null, "", [7]])("is damaged if its list is %j", (haltedOn) => {
    expect(() => read({ haltedOn })).toThrow("is damaged");
  });
});

describe("a baseline of format 7", () => {
  const { fix } = readFixture("baseline", 7).samples;
  const openIn = (stored: object) => fromStored(formats.baseline, stored, place).open;

  test("keeps each of its tests, in one list", () => {
    const releases = [{ name: "apps/dns", templates: [] }];
    const manifests = { hostname: "c1", digests: {}, isDue: true };
    const tests = openIn({ ...fix, releases, manifests, awaitsProbes: true });
    expect(new Set(tests.map(({ kind }) => kind))).toEqual(
      new Set([
        "probe",
        "values",
        "workloads",
        "manifests",
        "all probes",
        "verification",
        "failure",
      ]),
    );
  });

  test("keeps a probe's failure that is only among its regressions", () => {
    expect(halts.probeOfOtherNode.baseline.evidence.failed).toEqual({});
    expect(openIn(halts.probeOfOtherNode.baseline)).toContainEqual(
      expect.objectContaining({
        fault: expect.objectContaining({ type: "EgressWorks" }),
        failedOn: ["w2"],
      }),
    );
  });

  test("awaits the comparison of the node that a killed run has changed last", () => {
    const killed = { ...halts.movablePod.baseline, regressions: {}, halt: undefined };
    const verification = { kind: "verification", hostname: "w1" };
    expect(openIn(killed)).toContainEqual(verification);
    expect(openIn({ ...killed, passedBatch: "run-24/workers-1" })).not.toContainEqual(verification);
  });

  test.each([
    [true, ["w2"]],
    [undefined, []],
  ])(
    "with hasLostConnection %s, has an unchanged node that is not Ready fail on %j",
    (hasLostConnection, failedOn) => {
      expect(openIn({ ...halts.otherNodeNotReady.baseline, hasLostConnection })).toContainEqual(
        expect.objectContaining({
          fault: expect.objectContaining({ type: "NodeReady" }),
          failedOn,
        }),
      );
    },
  );

  test.each([
    ["done if all members fail a probe", halts.kubernetes.baseline.regressions, "done"],
    ["begun if nothing shows its end", {}, "begun"],
  ])("has a Kubernetes upgrade that is %s", (_, regressions, state) => {
    const stored = { ...halts.kubernetes.baseline, regressions };
    const { manifests, open } = fromStored(formats.baseline, stored, place);
    expect(manifests?.upgrade).toEqual({ from: "v1.35.1", to: "v1.35.2", state });
    expect(open.some(({ kind }) => kind === "manifests")).toBe(state === "begun");
  });
});

test("a step gets the default of each setting that an older version did not store", () => {
  expect(
    fromStored(formats.settings, '{"format":1,"nodeTimeoutSeconds":900}', place),
  ).toMatchObject({
    nodeTimeoutSeconds: 900,
    drainTimeoutSeconds: 300,
    storageTimeoutSeconds: 3600,
    minReadySeconds: 30,
    allow: [],
  });
});

test("a value that could not be read back is not written", () => {
  expect(() => toStored(formats.result, { generation: Number.NaN })).toThrow();
});

test("the advice for a damaged state removes the stack before it creates the stack again", () => {
  expect(() => fromState(formats.result, "{")).toThrow(
    "troubleshoot.md#the-state-is-lost-or-damaged",
  );
  const guide = readFileSync(
    new URL("../../../docs/guides/troubleshoot.md", import.meta.url),
    "utf8",
  );
  expect(guide).toMatch(/## The state is lost or damaged[^#]*stack rm [^#]*stack init /);
});
