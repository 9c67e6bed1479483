import * as pulumi from "@pulumi/pulumi";
import { serializeProperties } from "@pulumi/pulumi/runtime/rpc.js";
import { expect, test } from "vitest";
import { throwForPulumi } from "../../../../components/program/log.ts";
import { UserError } from "../../../../lib/util/errors.ts";

test("a refusal keeps its text when it fails a resource's input", async () => {
  const kubeconfig = Promise.reject(new UserError("Refused.")).catch(throwForPulumi);
  const error = await serializeProperties("provider", { kubeconfig }).catch((thrown) => thrown);
  expect(pulumi.RunError.isInstance(error)).toBe(true);
  expect(error.message).toBe("Refused.");
});
