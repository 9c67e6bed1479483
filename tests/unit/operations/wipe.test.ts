import { expect, test } from "vitest";
import { assertLossesNamed, namesOn } from "../../../lib/operations/wipe.ts";

test("consent to erase data on one node does not extend to another", () => {
  const node = { hostname: "c1", address: "192.0.2.1", role: "controlplane" } as const;
  expect(namesOn(node, ["c1:/dev/sda1", "c2:/dev/sda2", "c11:/dev/sda3"])).toEqual(["/dev/sda1"]);
});

test.each([
  [[], false],
  [["w1:/var/a"], false],
  [["w1:/var/b"], false],
  [["w1:/var/a", "w1:/var/a"], false],
  [["w1:/var/a", "w2:/var/b"], false],
  [["w1:/var/a", "w1:/var"], false],
  [["w1:/var/a", "w1:/var/b/c"], false],
  [["/var/a", "/var/b"], false],
  [["w1:/var/a", "w1:/var/b"], true],
  [["w1:/var/b", "w1:/var/a", "w1:/var/gone"], true],
])("whether --erase-data %j permits erasing /var/a and /var/b on w1: %s", (names, permits) => {
  const losses = ["/var/a", "/var/b"].map((name) => ({ hostname: "w1", name, description: "" }));
  const check = expect(() => assertLossesNamed(losses, names));
  if (permits) check.not.toThrow();
  else
    check.toThrow(
      expect.objectContaining({ stop: expect.objectContaining({ code: "only-copy" }) }),
    );
});
