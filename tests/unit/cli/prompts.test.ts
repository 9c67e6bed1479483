import { closeSync, openSync } from "node:fs";
import { resolve } from "node:path";
import { PassThrough } from "node:stream";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { promptForConsent } from "../../../cli/consent.ts";
import { askQuestions } from "../../../cli/init/questions.ts";
import { askToProceed } from "../../../cli/prompt.ts";
import { CancelledError, runCommand } from "../../../cli/run-command.ts";
import type { Machine, Volume } from "../../../lib/setup/new-stack.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { project } from "../../support/project.ts";

/** The mocked text prompt. Answering with a symbol simulates Ctrl-C. */
const text = vi.hoisted(() => vi.fn());
vi.mock("@clack/prompts", () => ({
  text,
  isCancel: (value: unknown) => typeof value === "symbol",
}));

/** Replaces standard input and error. Returns the spy that receives what is printed. */
function fakeStreams({ isTTY }: { isTTY: boolean }) {
  const write = vi.fn();
  vi.spyOn(process, "stdin", "get").mockReturnValue({ isTTY } as never);
  vi.spyOn(process, "stderr", "get").mockReturnValue(
    Object.assign(new PassThrough(), { isTTY, getColorDepth: () => 1, write }) as never,
  );
  return write;
}

afterEach(() => vi.restoreAllMocks());

test.each(["plan.txt", "/dev/null"])("a plan that went to %s cannot be confirmed", async (file) => {
  fakeStreams({ isTTY: true });
  const fd = openSync(resolve(project(), file), "w");
  onTestFinished(() => closeSync(fd));
  vi.spyOn(process, "stdout", "get").mockReturnValue({ fd } as never);
  await expect(askToProceed("Apply?")).rejects.toThrow("the plan went to a file");
});

test("the first line of a command's error is red in a terminal", async () => {
  const write = fakeStreams({ isTTY: true });
  Object.assign(process.stderr, { getColorDepth: () => 4 });
  vi.spyOn(process, "stdout", "get").mockReturnValue(new PassThrough() as never);
  onTestFinished(() => {
    process.exitCode = undefined;
  });
  await runCommand(() => Promise.reject(new UserError("It failed.\nTry this.")));
  expect(write).toHaveBeenCalledWith("\x1b[1m\x1b[31mIt failed.\x1b[39m\x1b[22m\nTry this.\n");
});

describe("confirming a wipe", () => {
  const partitions = [{ label: "STATE", device: "/dev/sda3" }];
  const nodes = [{ hostname: "c1", address: "192.0.2.1", role: "worker", partitions } as const];
  const confirmWipe = (options: { yes?: boolean }) =>
    promptForConsent("home", ["All data is erased."], options)({ nodes, losses: [], warnings: [] });

  test("names the cluster, nodes and disks even with --yes", async () => {
    const write = fakeStreams({ isTTY: false });
    await confirmWipe({ yes: true });
    expect(write.mock.calls.join()).toMatch(
      /home.*c1 \(192.0.2.1\).*\/dev\/sda.*All data is erased/s,
    );
  });

  test("refuses --yes if a machine's identity is in doubt", async () => {
    const askConsent = promptForConsent("home", [], { yes: true });
    const plan = { nodes: [], losses: [], warnings: [], identityWarnings: ["c1 does not answer."] };
    await expect(askConsent(plan)).rejects.toThrow(/c1 does not answer.*omit --yes/s);
  });

  test("shows what is erased on each node, and every warning", async () => {
    const write = fakeStreams({ isTTY: true });
    text.mockResolvedValueOnce("home");
    const node = { address: "192.0.2.1", role: "controlplane", partitions: [] } as const;
    await promptForConsent(
      "home",
      ["Pods stop."],
      {},
    )({
      nodes: [
        { ...node, hostname: "c1", partitions: [{ label: "ETCD", device: "/dev/sda5" }] },
        { ...node, hostname: "c2", installDisk: "/dev/sdb" },
      ],
      losses: [{ hostname: "c1", name: "/var/db", description: "the volume a/b", bytes: 1234567 }],
      warnings: ["No checksum."],
      identityWarnings: ["c2 does not answer."],
    });
    const shown = write.mock.calls.join();
    expect(shown).toContain("is lost:\n  c1:/var/db (1.23 MB, the volume a/b)");
    expect(shown).toMatch(/c1.*erases \/dev\/sda5 \(ETCD\).*c2.*erasing \/dev\/sdb/s);
    expect(shown).toMatch(/Pods stop.*No checksum.*c2 does not answer/s);
  });

  test("fails the operation that asked, unless the user agrees", async () => {
    fakeStreams({ isTTY: true });
    text.mockResolvedValueOnce("no");
    const consent = promptForConsent("home", [], {})({ nodes: [], losses: [], warnings: [] });
    await expect(consent).rejects.toThrow("not the cluster's name");
  });

  test.each(["stdin", "stderr"] as const)("does not ask if %s is redirected", async (stream) => {
    fakeStreams({ isTTY: true });
    Object.assign(process[stream], { isTTY: false });
    await expect(confirmWipe({})).rejects.toThrow("--yes");
  });

  test("needs --yes without a terminal", async () => {
    fakeStreams({ isTTY: false });
    await expect(confirmWipe({})).rejects.toThrow("--yes");
  });

  test("accepts only the cluster's name on a terminal", async () => {
    fakeStreams({ isTTY: true });
    text.mockResolvedValueOnce("yes").mockResolvedValueOnce(Symbol()).mockResolvedValueOnce("home");
    await expect(confirmWipe({})).rejects.toThrow("Nothing was changed");
    await expect(confirmWipe({})).rejects.toThrow(CancelledError);
    await confirmWipe({});
  });
});

describe("init", () => {
  const dataVolumes = [{ type: "partition", label: "photos" }];
  const machine = (address: string, volumes: Volume[] = []): Machine => ({
    address,
    network: `${address}/24`,
    talosVersion: "v1.14.1",
    arch: "amd64",
    title: "NUC",
    mac: "02:00:00:00:00:01",
    identifiers: {},
    nameservers: [],
    networks: [],
    secureBoot: false,
    platform: "metal",
    image: {},
    extensions: [],
    disks: [
      {
        id: "sda",
        dev_path: "/dev/sda",
        size: 500e9,
        pretty_size: "500 GB",
        transport: "sata",
        volumes,
      },
    ],
  });

  test("lists all missing and invalid options at once without a terminal", async () => {
    fakeStreams({ isTTY: false });
    const machines = [
      machine("192.0.2.1", dataVolumes),
      machine("192.0.2.2"),
      machine("192.0.2.3"),
    ];
    await expect(askQuestions(machines, { stack: "new", hostnames: "a,a,b,c" })).rejects.toThrow(
      /unique hostname.*--install-disk 192.0.2.1=.*--vip/s,
    );
  });

  test.each([
    ["typed at the prompt", undefined, ["1234"]],
    ["given by its serial number", "S1", ["1234"]],
    ["given by a name that can change", "/dev/sda", undefined],
  ])("a disk with data that is %s gets this eraseData", async (_, option, eraseData) => {
    fakeStreams({ isTTY: option === undefined });
    if (!option) text.mockResolvedValueOnce("sda");
    const used = machine("192.0.2.1", dataVolumes);
    const disks = used.disks.map((disk) => ({ ...disk, serial: "S1", eraseData: ["1234"] }));
    const installDisk = new Map(option ? [["192.0.2.1", option]] : []);
    const options = { stack: "new", hostnames: "a", addresses: "dhcp", installDisk };
    const { nodes } = await askQuestions([{ ...used, disks }], options);
    expect(nodes[0]?.disk.eraseData).toEqual(eraseData);
  });

  test("says that the disk will be erased, and Enter does not select one with data", async () => {
    fakeStreams({ isTTY: true });
    text.mockClear().mockResolvedValueOnce(Symbol());
    const answers = askQuestions([machine("192.0.2.1", dataVolumes)], {
      stack: "new",
      hostnames: "a",
    });
    await expect(answers).rejects.toThrow(CancelledError);

    const { message, validate } = text.mock.lastCall?.[0] ?? {};
    expect(message).toMatch(/will be erased.*photos/s);
    expect([validate(""), validate("sda")]).toEqual([expect.any(String), undefined]);
  });
});
