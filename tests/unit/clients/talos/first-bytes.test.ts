import { expect, test, vi } from "vitest";
import { talosctlError } from "../../../../lib/clients/talos/errors.ts";
import { beginsWithZeros } from "../../../../lib/clients/talos/first-bytes.ts";

const read = (run: () => Promise<unknown>) => beginsWithZeros(run, "/dev/sdb", "busybox:1");
const exitsWith = (code: number) => () =>
  Promise.reject(talosctlError(`pulled image busybox:1\ncontainer exited with code ${code}`));

test("the container's exit code tells zeros from data", async () => {
  expect([await read(exitsWith(40)), await read(exitsWith(41))]).toEqual([true, false]);
});

test.each([1, 42, 137, 167])("the exit code %i is no answer", async (code) => {
  await expect(read(exitsWith(code))).rejects.toThrow("could not read /dev/sdb");
});

test("a talosctl that succeeds is no answer, because it does so when its stream breaks", async () => {
  await expect(read(async () => "")).rejects.toThrow("without a result");
});

test("no argument has a character that talosctl's CSV parser would take for its own", async () => {
  const run = vi.fn(exitsWith(40));
  await read(run);
  expect(run.mock.calls.flat(2).join(" ")).toMatch(/^debug busybox:1 [^",]+ --args=\/dev\/sdb$/);
});
