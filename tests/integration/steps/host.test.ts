/** Tests how the rollout uses processes and sockets. */

import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { currentProcess } from "../../../lib/clients/system.ts";
import { connect } from "../../../lib/rollout/connect.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import { loopbackAddresses } from "../../support/loopback.ts";
import { cluster, credentials } from "../../unit/steps/host.fixtures.ts";

test("Kubernetes credentials are issued once, and only for a listening server", async () => {
  const context = connect(cluster, { talos: credentials });
  const issue = vi
    .spyOn(context.talos.api, "kubeconfig")
    .mockRejectedValueOnce(new ClientError("unavailable", "not yet"))
    .mockResolvedValue(credentials);
  const request = () =>
    expect(context.kubernetes(loopbackAddresses.closingApiServer).get("/")).rejects.toThrow(
      ClientError,
    );
  await request();
  expect(issue).not.toHaveBeenCalled();

  const server = createServer((socket) => socket.destroy()).listen(
    6443,
    loopbackAddresses.closingApiServer,
  );
  onTestFinished(() => void server.close());
  await once(server, "listening");
  for (let count = 0; count < 3; count++) await request();
  // One call failed, and the result of the second was reused.
  expect(issue).toHaveBeenCalledTimes(2);
});

describe("the process that holds the rollout's Lease", () => {
  const withUnusedPid = ({ id }: { id: string }) =>
    id.replace(`/${process.pid}/`, `/${spawnSync("true").pid}/`);

  test.runIf(process.platform === "linux")(
    "in the same PID namespace has exited once its PID is gone",
    () => {
      const [current, other] = [currentProcess(), currentProcess()];
      expect(current.id).toMatch(/pid:\[\d+\]/);
      expect([current.hasExited(other.id), current.hasExited(withUnusedPid(other))]).toEqual([
        false,
        true,
      ]);
    },
  );
});
