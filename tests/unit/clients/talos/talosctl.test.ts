/** Tests the arguments that the client passes to talosctl, and what it makes of talosctl's errors. */

import { describe, expect, test, vi } from "vitest";
import { ProgramError, runProgram } from "../../../../lib/clients/process.ts";
import type { ApplyOptions } from "../../../../lib/clients/talos/api.ts";
import { Talos } from "../../../../lib/clients/talos/client.ts";
import { systemPartitionsOf } from "../../../../lib/operations/wipe.ts";

vi.mock("../../../../lib/clients/process.ts", async (original) => ({
  ...(await original<object>()),
  runProgram: vi.fn(),
}));

const talos = new Talos({ ca: "ca", crt: "crt", key: "s3cr3t-key" });
const c1 = "192.0.2.1";

/** Mocks talosctl's output or error by command prefix. Other commands print nothing. */
function mockTalosctl(answers: Record<string, string | Error> = {}): void {
  vi.mocked(runProgram).mockImplementation(async (_, args) => {
    const [, output = ""] =
      Object.entries(answers).find(([prefix]) => args.join(" ").startsWith(prefix)) ?? [];
    if (output instanceof Error) throw output;
    return output;
  });
}

const failWith = (message: string) => mockTalosctl({ "": new ProgramError(message) });
const lastCommand = () => vi.mocked(runProgram).mock.lastCall?.[1].join(" ");

describe("commands that change a node", () => {
  test("a pull fails as unsupported on a Talos that lacks talosctl's image API", async () => {
    failWith("rpc error: code = Unimplemented desc = unknown service machine.ImageService");
    await expect(
      talos.pullImage(c1, { reference: "a:v1", namespace: "system" }),
    ).rejects.toMatchObject({ kind: "unsupported" });
  });

  test.each<[string, ApplyOptions]>([
    ["--insecure", { mode: "maintenance" }],
    ["--dry-run --mode=staged", { mode: "staged", dryRun: true }],
    ["--timeout=60s --mode=try", { mode: "try", timeoutSeconds: 60 }],
    ["/dev/stdin --mode=no-reboot", { mode: "no-reboot" }],
  ])("a config is applied with %s, and no secret is an argument", async (flags, options) => {
    mockTalosctl({ "": "a diff with secrets" });
    expect(await talos.applyConfig(c1, "s3cr3t-config", options)).toBeUndefined();
    expect(lastCommand()).toContain(flags);
    expect(lastCommand()).not.toContain("s3cr3t");
    expect(vi.mocked(runProgram).mock.lastCall?.[2]?.inputs?.[0]).toBe("s3cr3t-config");
  });

  test.each([true, false])(
    "an upgrade goes through the firmware unless kexec is set (%s)",
    async (kexec) => {
      mockTalosctl();
      await talos.upgrade(c1, "image", { kexec, force: false });
      expect(lastCommand()?.includes("--reboot-mode=powercycle")).toBe(!kexec);
      expect(lastCommand()).not.toContain("--force");
    },
  );

  test("a reset wipes only system partitions", async () => {
    mockTalosctl();
    const all = ["STATE", "EPHEMERAL", "u-data"].map((label) => ({ label, device: "/dev/sda1" }));
    const partitions = systemPartitionsOf({ partitions: all });
    await talos.reset(c1, { partitions, graceful: true });
    expect(lastCommand()?.match(/(?<=wipe=)\S+/g)).toEqual(["STATE", "EPHEMERAL"]);
  });

  test.each([
    // "rejected" means that the request had no effect. After "unavailable", that is unknown.
    ["connection refused", "rejected"],
    ["context deadline exceeded", "unavailable"],
  ])("the bootstrap error %j is classified as %s", async (message, kind) => {
    failWith(message);
    await expect(talos.bootstrap(c1)).rejects.toMatchObject({ kind });
  });
});

describe("errors", () => {
  test("a rejection keeps Talos's whole reason", async () => {
    const message =
      '1 error occurred: * VolumeConfig/LOG: the backing of the "LOG" system volume cannot be ' +
      "changed after creation (current: directory, requested: partition)";
    failWith(`rpc error: code = InvalidArgument desc = ${message}`);
    await expect(talos.applyConfig(c1, "", { mode: "staged" })).rejects.toMatchObject({
      kind: "rejected",
      message,
    });
  });

  test.each([
    ["remote error: tls: certificate required", "untrusted"],
    ["x509: certificate has expired or is not yet valid", "certificate"],
    ["rpc error: code = FailedPrecondition desc = already in progress", "unavailable"],
  ])("%j is classified as %s", async (message, kind) => {
    failWith(message);
    await expect(talos.reboot(c1)).rejects.toMatchObject({ kind });
  });
});

test("a failed installer is quoted by its last line, without the rest of its log", async () => {
  const log = ["running Talos installer", "Error: no space left on device", "Exit code: 1"];
  failWith(`${log.map((line) => `${c1}: ${line}`).join(" ")} upgrade failed with exit code 1`);
  const failure = { message: "the installer failed: Error: no space left on device" };
  await expect(talos.install(c1, "image")).rejects.toMatchObject(failure);
  const how = { kexec: false, force: false };
  await expect(talos.upgrade(c1, "image", how)).rejects.toMatchObject(failure);
});
