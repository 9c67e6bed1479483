import { describe, expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { findPinMismatches, type Pin } from "../../../lib/config/pin.ts";
import { defaultSettings } from "../../support/project.ts";

const withPins = (...pins: unknown[]) => ({
  ...defaultSettings,
  nodes: defaultSettings.nodes.map((node, index) => ({ ...node, pin: pins[index] })),
});
const parsePin = (pin: unknown) => parseCluster(withPins(pin)).nodes[0]?.pin as Pin;

const uuid = "4c4c4544-0051-3510-8052-b4c04f4d3732";
const hardware = { macs: ["48:21:0b:3a:5c:01", "48:21:0b:3a:5c:02"], serial: "GXKWPQZ", uuid };

describe("a pin is refused with", () => {
  test.each<[unknown, string]>([
    [{}, "expected a mapping with mac, serial or uuid"],
    ["48:21:0b:3a:5c:01", "expected a mapping with mac, serial or uuid"],
    [{ serail: "S1" }, "did you mean serial?"],
    [{ mac: "48:21:0b:3a:5c" }, "expected a MAC address"],
    [{ serial: 20240117 }, "in quotes"],
    [{ serial: " " }, "expected a serial number"],
    [{ uuid: "4c4c4544" }, "expected a UUID"],
    [{ mac: "00:00:00:00:00:00" }, "is a placeholder"],
    [{ serial: "To Be Filled By O.E.M." }, "is a placeholder"],
    [{ serial: "N/A" }, "is a placeholder"],
    [{ serial: "0123456789" }, "is a placeholder"],
    [{ uuid: "FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF" }, "is a placeholder"],
    [{ uuid: "03000200-0400-0500-0006-000700080009" }, "is a placeholder"],
  ])("%j", (pin, message) => {
    expect(() => parsePin(pin)).toThrow(message);
  });

  test.each([
    [{ mac: "48:21:0b:3a:5c:01" }, { mac: "48-21-0B-3A-5C-01" }],
    [{ serial: "s1" }, { serial: "S1", uuid }],
  ])("an identifier of another entry: %j and %j", (...pins) => {
    expect(() => parseCluster(withPins(...pins))).toThrow(/nodes\[1\]\.pin.*already pins c1/);
  });
});

test("a VMware serial number is no placeholder", () => {
  const serial = "VMware-56 4d 9a 1c 7e 0b 33 f2-8d 41 aa 60 5e 12 c9 07";
  expect(parsePin({ serial })).toEqual({ serial });
});

test.each([
  { mac: "48-21-0B-3A-5C-02" },
  { serial: " gxkwpqz" },
  { uuid: uuid.toUpperCase() },
  { mac: "48:21:0b:3a:5c:01", serial: "GXKWPQZ", uuid },
])("%j matches its machine", (pin) => {
  expect(findPinMismatches(parsePin(pin), hardware)).toEqual([]);
});

test("one matching identifier does not excuse another", () => {
  expect(findPinMismatches({ mac: "48:21:0b:3a:5c:01", serial: "S1" }, hardware)).toEqual([
    { key: "serial", pinned: "S1", found: ["GXKWPQZ"] },
  ]);
});

test("an identifier that the machine does not report is a mismatch", () => {
  expect(findPinMismatches({ uuid }, { macs: [] })).toEqual([
    { key: "uuid", pinned: uuid, found: [] },
  ]);
});
