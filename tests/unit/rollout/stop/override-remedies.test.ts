import { expect, test } from "vitest";
import { allowForRun } from "../../../../lib/rollout/stop/override-remedies.ts";

test("an override that several faults share is advised once", () => {
  const name = "node/w1/egress";
  expect(allowForRun([name, name], [])).toMatchObject([{ names: [name] }]);
});
