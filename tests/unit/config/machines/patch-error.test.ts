import { expect, test } from "vitest";
import { PatchError, refusedPatchesOf } from "../../../../lib/config/machines/patch-error.ts";
import { ErrorCollector } from "../../../../lib/util/config-error.ts";
import { attempt, UserError } from "../../../../lib/util/errors.ts";

test("wrapped errors list the refused patches, and not those that they quote", async () => {
  const errors = new ErrorCollector();
  for (const path of ["a.yaml", "b.yaml"])
    await errors.collectAsync(
      Promise.reject(new PatchError([{ path, detail: "c.yaml: unknown" }])),
    );
  const wrapped = new UserError("failed", { cause: attempt(() => errors.throwIfAny()) });
  expect(refusedPatchesOf(wrapped)).toEqual(["a.yaml", "b.yaml"]);
});
