import { expect, test } from "vitest";
import { namesOn } from "../../../lib/operations/wipe.ts";

test("consent to erase data on one node does not extend to another", () => {
  const node = { hostname: "c1", address: "192.0.2.1", role: "controlplane" } as const;
  expect(namesOn(node, ["c1:/dev/sda1", "c2:/dev/sda2", "c11:/dev/sda3"])).toEqual(["/dev/sda1"]);
});
