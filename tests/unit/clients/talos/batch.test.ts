/** Concurrent reads of several nodes share one talosctl process, unless that leaves any doubt. */
import { beforeEach, expect, test, vi } from "vitest";
import { ProgramError, runProgram } from "../../../../lib/clients/process.ts";
import type { Probe } from "../../../../lib/clients/talos/api.ts";
import { Talosctl } from "../../../../lib/clients/talos/talosctl.ts";
import { selectLog } from "../../../../lib/clients/talos/talosctl-output.ts";

vi.mock("../../../../lib/clients/process.ts", async (original) => ({
  ...(await original<object>()),
  runProgram: vi.fn(),
}));

// Each address begins like the one before it.
const nodes = ["192.0.2.1", "192.0.2.10", "192.0.2.100", "192.0.2.101"] as const;
const [c1, c2, w1, w2] = nodes;

let talos: Talosctl;
/** The calls so far, as `<nodes> via <endpoint>`. */
let calls: string[];
let probes: Record<string, Promise<Probe> | Probe>;
/** A node that fails, and whether talosctl then only leaves it out of a combined output. */
let failing: { address: string; isOmitted?: boolean } | undefined;

const outputs: Record<string, (node: string) => string> = {
  get: (node) =>
    `${JSON.stringify({ node, metadata: {}, spec: { stage: `of ${node}` } }, null, 4)}\n`,
  service: (node) => `${node}   kubelet   Running   OK   1s ago   of ${node}\n`,
  logs: (node) => `${node}: a line\n`,
};

beforeEach(() => {
  [calls, probes, failing] = [[], {}, undefined];
  talos = new Talosctl({ ca: "", crt: "", key: "" }, undefined, [c1, c2]);
  vi.spyOn(talos, "probe").mockImplementation(async (address) => probes[address] ?? "trusted");
  vi.mocked(runProgram).mockImplementation(async (_, args) => {
    const valueAfter = (flag: string) => args[args.indexOf(flag) + 1] ?? "";
    const [command = ""] = args;
    const asked = valueAfter("--nodes").split(",");
    calls.push(`${asked} via ${valueAfter("--endpoints")}`);
    const answering = asked.filter((node) => node !== failing?.address);
    if (answering.length < asked.length && !(failing?.isOmitted && answering.length > 0))
      throw new ProgramError(`${failing?.address} is broken`);
    const heading = "NODE   SERVICE   STATE   HEALTH   LAST CHANGE   LAST EVENT\n";
    const parts = answering.toReversed().map((node) => outputs[command]?.(node));
    return (command === "service" ? heading : "") + parts.join("");
  });
});

const readServices = (addresses: readonly string[] = nodes) =>
  Promise.all(
    addresses.map((address) =>
      talos.services(address).then(
        (all) => all.map(({ lastEvent }) => lastEvent).join(),
        (error) => error.message,
      ),
    ),
  );
const ownAnswers = nodes.map((node) => `of ${node}`);
const alone = (node: string) => `${node} via ${node}`;

test("each kind of read takes one process, and each node gets its own answer", async () => {
  const [statuses, services] = await Promise.all([
    Promise.all(nodes.map((node) => talos.machineStatuses([node]))),
    readServices(),
    Promise.all(nodes.map((node) => talos.controllerFailures(node))),
  ]);
  expect([statuses.flat().map(({ stage }) => stage), services]).toEqual([ownAnswers, ownAnswers]);
  expect(calls).toEqual(Array(3).fill(`${nodes} via ${c1}`));
});

test("a node's log has no line of another node", () => {
  expect(selectLog(`${c1}: a\n${c2}: ${c1}: b\n${c1}: c\n`, c1)).toBe(`${c1}: a\n${c1}: c\n`);
});

test("a single node is asked directly, without a handshake first", async () => {
  await readServices([w1]);
  expect(calls).toEqual([alone(w1)]);
  expect(talos.probe).not.toHaveBeenCalled();
});

test.each<[string, Promise<Probe> | Probe]>([
  ["cannot be reached from here", "unreachable"],
  ["has another cluster's certificate", "untrusted"],
  ["never finishes its handshake", new Promise(() => {})],
])("a node that %s is asked alone, and does not forward", async (_, probe) => {
  probes[c1] = probe;
  failing = { address: c1 };
  expect(await readServices()).toEqual(ownAnswers.with(0, `${c1} is broken`));
  expect(calls.sort()).toEqual([alone(c1), `${[c2, w1, w2]} via ${c2}`]);
});

test("a worker never forwards", async () => {
  probes = { [c1]: "unreachable", [c2]: "unreachable" };
  await readServices([w1, w2]);
  expect(calls).toEqual([alone(w1), alone(w2)]);
});

test("a node that is missing from the output is asked alone", async () => {
  failing = { address: w1, isOmitted: true };
  expect(await readServices()).toEqual(ownAnswers.with(2, `${w1} is broken`));
  expect(calls).toEqual([`${nodes} via ${c1}`, alone(w1)]);
});

test("if the combined call fails, only the failing node gets an error", async () => {
  failing = { address: w1 };
  expect(await readServices()).toEqual(ownAnswers.with(2, `${w1} is broken`));
});

test("a combined call that has failed is not repeated at once", async () => {
  failing = { address: w1 };
  await readServices();
  calls = [];
  await readServices();
  expect(calls).toEqual(nodes.map(alone));
});

test("changes are never combined", async () => {
  await Promise.all([w1, w2].map((node) => talos.reboot(node)));
  expect(calls).toEqual([alone(w1), alone(w2)]);
});
