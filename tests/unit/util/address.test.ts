import { expect, test } from "vitest";
import { subnetContains } from "../../../lib/util/address.ts";

test.each([
  ["192.0.2.7/24", "192.0.2.200", true],
  ["192.0.2.0/25", "192.0.2.200", false],
  ["0.0.0.0/0", "192.0.2.1", true],
  ["192.0.2.1", "192.0.2.1", true],
  ["192.0.2.1", "192.0.2.2", false],
  ["2001:db8::/32", "2001:DB8::1", true],
  ["2001:db8:0::1", "2001:db8::1", true],
  ["::/0", "192.0.2.1", false],
  ["192.0.2.0/33", "192.0.2.0", false],
  ["192.0.2.0/", "192.0.2.0", false],
  ["192.0/16", "192.0.2.1", false],
  ["192.0.2.0/24", "example.test", false],
])("%s contains %s: %s", (subnet, address, expected) => {
  expect(subnetContains(subnet, address)).toBe(expected);
});
