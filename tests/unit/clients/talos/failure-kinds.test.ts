import { expect, test } from "vitest";
import { toClientError } from "../../../../lib/clients/talos/talosctl-output.ts";

test("a worker's refusal to forward a request does not mean that its Talos is too old", () => {
  const output =
    "error getting server version: rpc error: code = PermissionDenied desc = no request forwarding";
  expect(toClientError(output).kind).toBe("unavailable");
});
