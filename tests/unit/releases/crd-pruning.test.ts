import { describe, expect, test } from "vitest";
import type { ApiReader } from "../../../lib/releases/api.ts";
import { type Crd, findPrunedFields } from "../../../lib/releases/crd-pruning.ts";

describe("a field that a CRD's new version lacks", () => {
  const v1 = { name: "v1", schema: { openAPIV3Schema: { properties: { size: {}, color: {} } } } };
  const v2 = { name: "v2", schema: { openAPIV3Schema: { properties: { size: {} } } } };
  const crdOf = (versions: (typeof v2)[], storedAs: string, strategy = "None"): Crd => ({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "widgets.example.org" },
    spec: {
      group: "example.org",
      names: { plural: "widgets" },
      conversion: { strategy },
      versions: versions.map((each) => ({
        ...each,
        served: true,
        storage: each.name === storedAs,
      })),
    },
  });
  const items = [{ metadata: { name: "a" }, size: 1, color: "red" }];
  const api = { get: async () => ({ items }) } as unknown as ApiReader;
  const prunedBy = (next: Crd) => findPrunedFields(api, crdOf([v1], "v1"), next);

  test("is reported if that version becomes the storage version", async () => {
    expect(await prunedBy(crdOf([v1, v2], "v2"))).toEqual(["widgets.example.org: .color (a)"]);
  });

  test("is reported despite a webhook if the version keeps its name", async () => {
    expect(await prunedBy(crdOf([{ ...v2, name: "v1" }], "v1", "Webhook"))).toHaveLength(1);
  });

  test("is reported although a version that is not stored already lacks it", async () => {
    expect(await findPrunedFields(api, crdOf([v2, v1], "v1"), crdOf([v2], "v2"))).toHaveLength(1);
  });

  test("is not reported if the new version preserves unknown fields", async () => {
    const openAPIV3Schema = {
      ...v2.schema.openAPIV3Schema,
      "x-kubernetes-preserve-unknown-fields": true,
    };
    expect(await prunedBy(crdOf([{ ...v2, schema: { openAPIV3Schema } }], "v2"))).toEqual([]);
  });

  test("is not reported if the storage version stays", async () => {
    expect(await prunedBy(crdOf([v1, v2], "v1"))).toEqual([]);
  });

  test("is not reported if a webhook converts the objects", async () => {
    expect(await prunedBy(crdOf([v1, v2], "v2", "Webhook"))).toEqual([]);
  });
});

describe("going back to a CRD without a field that has a default", () => {
  const crdOf = (spec: object): Crd => ({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "queues.example.org" },
    spec: {
      group: "example.org",
      names: { plural: "queues" },
      versions: [
        {
          name: "v1",
          served: true,
          storage: true,
          schema: { openAPIV3Schema: { properties: { spec } } },
        },
      ],
    },
  });
  function prunedFrom(running: object, next: object, ...specs: object[]) {
    const items = specs.map((spec, index) => ({ metadata: { name: `q${index}` }, spec }));
    const api = { get: async () => ({ items }) } as unknown as ApiReader;
    return findPrunedFields(api, crdOf(running), crdOf(next));
  }
  const retries = { properties: { retries: { default: 0 } } };

  describe.each<[string, object, object, (retries: number | null) => object]>([
    ["an object", retries, {}, (retries) => ({ retries })],
    ["a list", { items: retries }, { items: {} }, (retries) => [{ retries }]],
    [
      "a map",
      { additionalProperties: retries },
      { additionalProperties: {} },
      (retries) => ({ mail: { retries } }),
    ],
    [
      "another default",
      { properties: { policy: { ...retries, default: {} } } },
      {},
      (retries) => ({ policy: { retries } }),
    ],
    [
      "its parent's default",
      { properties: { retries: {} }, default: { retries: 0 } },
      {},
      (retries) => ({ retries }),
    ],
  ])("in %s", (_, running, next, specWith) => {
    test("loses nothing if the field has the default", async () => {
      expect(await prunedFrom(running, next, specWith(0))).toEqual([]);
    });

    test.each([5, null])("reports the object in which the field is %s", async (value) => {
      expect(await prunedFrom(running, next, specWith(value), specWith(0))).toEqual([
        expect.stringContaining("(q0)"),
      ]);
    });
  });

  test("reports a section that a user has added, although it holds only defaults", async () => {
    expect(
      await prunedFrom({ properties: { policy: retries } }, {}, { policy: { retries: 0 } }),
    ).toEqual(["queues.example.org: .spec.policy (q0)"]);
  });
});
