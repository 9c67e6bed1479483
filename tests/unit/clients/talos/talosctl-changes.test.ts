/** The exact talosctl commands that reboot a node, erase its data or change etcd. */
import { beforeEach, expect, test, vi } from "vitest";
import { ProgramError, runProgram } from "../../../../lib/clients/process.ts";
import { Talos } from "../../../../lib/clients/talos/client.ts";

vi.mock("../../../../lib/clients/process.ts", async (original) => ({
  ...(await original<object>()),
  runProgram: vi.fn(),
}));

const talos = new Talos({ ca: "ca", crt: "crt", key: "key" });
const node = "192.0.2.1";
const partitions = [{ label: "EPHEMERAL", device: "/dev/sda4" }];
const commands = () => vi.mocked(runProgram).mock.calls.map(([, args]) => args.join(" "));

beforeEach(() => void vi.mocked(runProgram).mockReset().mockResolvedValue(""));

test.each<[string, () => Promise<unknown>, string]>([
  ["a reboot", () => talos.reboot(node), "reboot --wait=false"],
  [
    "a reboot through the firmware",
    () => talos.reboot(node, { kexec: false }),
    "reboot --wait=false --mode=powercycle",
  ],
  [
    "an installation",
    () => talos.install(node, "installer"),
    "upgrade --image installer --drain=false --wait=false --no-reboot",
  ],
  [
    "an upgrade",
    () => talos.upgrade(node, "installer", { kexec: true, force: false }),
    "upgrade --image installer --drain=false --wait=false",
  ],
  [
    "a forced upgrade",
    () => talos.upgrade(node, "installer", { kexec: true, force: true }),
    "upgrade --image installer --drain=false --wait=false --force",
  ],
  [
    "a reset that leaves etcd",
    () => talos.reset(node, { partitions, graceful: true }),
    "reset --graceful=true --reboot --wait=false --system-labels-to-wipe=EPHEMERAL",
  ],
  [
    "a reset without quorum",
    () => talos.reset(node, { partitions, graceful: false }),
    "reset --graceful=false --reboot --wait=false --system-labels-to-wipe=EPHEMERAL",
  ],
  ["a first bootstrap", () => talos.bootstrap(node), "bootstrap"],
  [
    "a bootstrap from a snapshot",
    () => talos.bootstrap(node, { path: "a.db", hasChecksum: true }),
    "bootstrap --recover-from=a.db --recover-skip-hash-check=false",
  ],
  [
    "a bootstrap from a copied database",
    () => talos.bootstrap(node, { path: "a.db", hasChecksum: false }),
    "bootstrap --recover-from=a.db --recover-skip-hash-check=true",
  ],
  ["a kubelet's restart", () => talos.restartKubelet(node), "service kubelet restart"],
  ["writing to META", () => talos.writeMeta(node, 0x0e, "value"), "meta write 14 value"],
  ["disarming etcd's alarms", () => talos.disarmEtcdAlarms(node), "etcd alarm disarm"],
  ["a member's removal", () => talos.removeEtcdMember(node, "ab12"), "etcd remove-member ab12"],
  [
    "staging a config",
    () => talos.applyConfig(node, "", { mode: "staged" }),
    "apply-config --file /dev/stdin --mode=staged",
  ],
])("%s is one command, sent to that node only", async (_, send, command) => {
  await send();
  expect(commands()).toEqual([
    `${command} --nodes ${node} --endpoints ${node} --talosconfig /dev/fd/3`,
  ]);
});

test("a reset without partitions is not sent, because it would wipe the whole disk", async () => {
  await expect(talos.reset(node, { partitions: [], graceful: false })).rejects.toThrow();
  expect(commands()).toEqual([]);
});

test("talosctl 1.13 cannot install without a reboot", async () => {
  vi.mocked(runProgram).mockRejectedValue(new ProgramError("unknown flag: --no-reboot"));
  expect(await talos.install(node, "installer")).toBe(false);
});

test.each([
  ["rejected", "error during upgrade: node 192.0.2.1: upgrade failed with exit code 1"],
  ["unavailable", "error during upgrade: rpc error: code = Unavailable desc = EOF"],
])("an installation is %s after %s", async (kind, output) => {
  vi.mocked(runProgram).mockRejectedValue(new ProgramError(output));
  await expect(talos.install(node, "installer")).rejects.toMatchObject({ kind });
});

test("talosctl gets the stack's credentials as /dev/fd/3", async () => {
  await talos.reboot(node);
  const [, talosconfig = ""] = vi.mocked(runProgram).mock.lastCall?.[2]?.inputs ?? [];
  const { context, contexts } = JSON.parse(talosconfig);
  expect(contexts[context]).toMatchObject({ ca: "ca", crt: "crt", key: "key" });
  expect(commands()).toEqual([expect.stringContaining("--talosconfig /dev/fd/3")]);
});
