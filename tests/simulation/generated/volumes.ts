/**
 * Generated edits of volumes. A run may refuse one, or stop at it, but going back has to work then.
 * After a green run, each volume has to show the data that it had before.
 */
import * as fc from "fast-check";
import { hostnamesOf } from "../../../lib/rollout/model/declared.ts";
import type { NewDisk } from "../model/disks.ts";
import { kmsAddress } from "../model/luks.ts";
import type { Machine } from "../model/machine.ts";
import type { Patch } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import type { RunResult } from "../support/user.ts";
import * as build from "../support/volumes.ts";
import { assertSurvivesPowerCut, findChangedVolumes, readyVolumesOf } from "./power-cut.ts";
import { upWithKill } from "./rollouts.ts";
import type { Tally } from "./scenario.ts";

const selectors = {
  sdb: build.byName("sdb"),
  sdc: build.byName("sdc"),
  sdd: build.byName("sdd"),
  third: build.bySerial("disk-sdc"),
  fourth: build.bySerial("disk-sdd"),
  others: "!system_disk",
  large: "disk.size > 100u * GB",
};

/** A user volume. Only a partition has a size, and one without takes all that is left. */
interface UserVolume {
  readonly type: "partition" | "disk" | "directory";
  readonly match: string;
  readonly maxSize?: string;
  readonly filesystem?: "ext4";
  readonly isEncrypted: boolean;
}

/** A key of STATE. Each has its own slot, but the dead server takes that of the KMS. */
type Key = "tpm" | "passphrase" | "kms" | "deadKms";

/** What the user's patches say about one node. */
interface Wishes {
  readonly volumes: Readonly<Record<string, UserVolume | undefined>>;
  /** The disk in `machine.disks`. */
  readonly legacy?: string;
  /** STATE's keys. There are none if STATE is not encrypted. */
  readonly keys: readonly Key[];
  readonly option?: string;
}

type Edit = { readonly node: number | "all" } & (
  | { type: "declare"; name: string; volume?: UserVolume }
  /** Changes a part of a volume, if that volume is declared. */
  | { type: "change"; name: string; to: Partial<UserVolume> }
  /** Selects each volume's present disk by its serial number. */
  | { type: "respell" }
  | { type: "set"; to: Partial<Omit<Wishes, "volumes">> }
  /** Adds one of STATE's keys, or removes it. */
  | { type: "key"; key: Key }
);

interface Round {
  readonly edits: readonly Edit[];
  /** What else makes the nodes reboot: a part of the same run, or a command after it. */
  readonly reboot?: "patch" | "upgrade" | "command" | "powerCut";
  /** The node whose `sdc` and `sdd` swap their names if it boots during the run. */
  readonly swap?: number;
  /** Whether the KMS gets another address, which the user declares and allows. */
  readonly movesKms: boolean;
  /** Whether the user puts into `eraseData` what a refusal lists. */
  readonly consents: boolean;
  readonly kill?: { readonly writes: number };
}

/** A cluster whose machines have four disks, and the rounds to run on it. */
export interface VolumeStory {
  readonly controlPlane: number;
  readonly workers: number;
  readonly isBringUp: boolean;
  /** What each machine's `sdc` holds. The list wraps around, and `sdd` is blank and larger. */
  readonly thirdDisks: readonly NewDisk["holds"][];
  readonly keys: readonly Key[];
  readonly volumeRounds: readonly Round[];
  readonly seed: number;
}

const pick = fc.constantFrom;
const record = <T>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }) =>
  fc.record(model, { noNullPrototype: true });

const node = pick<Edit["node"]>("all", "all", "all", 0, 1, 2);
const name = pick("a", "a", "b");
const type = pick<UserVolume["type"]>("partition", "partition", "disk", "disk", "directory");
const match = pick(...Object.values(selectors));
const volume = record<UserVolume>({
  type,
  match,
  maxSize: pick("10GiB", "10GiB", undefined),
  filesystem: pick(undefined, undefined, undefined, "ext4"),
  isEncrypted: pick(false, false, false, true),
});
const declaration = record({ type: pick("declare"), node, name, volume });
const change = fc.oneof(
  record({ type }),
  record({ match }),
  pick({ filesystem: "ext4" as const }, { isEncrypted: true }, { maxSize: "20GiB" }),
);
const setting = fc.oneof(
  record({ legacy: pick("sdc", "sdd", undefined) }),
  record({ option: pick("no_read_workqueue", "submit_from_crypt_cpus", undefined) }),
);
const edit: fc.Arbitrary<Edit> = fc.oneof(
  { weight: 3, arbitrary: declaration },
  { weight: 3, arbitrary: record({ type: pick("change"), node, name, to: change }) },
  { weight: 1, arbitrary: record({ type: pick("declare"), node, name }) },
  { weight: 1, arbitrary: record({ type: pick("respell"), node }) },
  { weight: 3, arbitrary: record({ type: pick("set"), node, to: setting }) },
  {
    weight: 3,
    arbitrary: record({
      type: pick("key"),
      node,
      key: pick("tpm", "passphrase", "kms", "deadKms"),
    }),
  },
);
const roundOf = (edits: fc.Arbitrary<Edit[]>) =>
  record<Round>({
    edits,
    reboot: pick(undefined, undefined, undefined, "patch", "upgrade", "command", "powerCut"),
    swap: pick(undefined, undefined, undefined, undefined, 0, 1),
    movesKms: fc.nat(9).map((index) => index === 9),
    consents: fc.boolean(),
    kill: fc.oneof(pick(undefined), pick(undefined), record({ writes: fc.nat(25) })),
  });

/** The fast-check generator of such stories. The first round declares a volume. */
export const volumeStories = record<VolumeStory>({
  controlPlane: pick(1, 1, 1, 3),
  workers: fc.nat(2),
  isBringUp: pick(false, false, false, false, true),
  thirdDisks: fc.array(pick(undefined, undefined, undefined, "mbr", "mbr", "gpt", "filesystem"), {
    minLength: 1,
    maxLength: 2,
  }),
  keys: pick<Key[]>([], [], ["tpm"], ["kms"], ["passphrase", "kms"]),
  volumeRounds: fc
    .tuple(
      roundOf(fc.tuple(declaration)),
      fc.array(roundOf(fc.array(edit, { minLength: 1, maxLength: 2 })), { maxLength: 5 }),
    )
    .map(([first, others]) => [first, ...others]),
  seed: fc.noShrink(fc.nat(9999)),
});

function documentOf(name: string, volume: UserVolume): Patch {
  const { type, match, maxSize, filesystem, isEncrypted } = volume;
  if (type === "directory") return build.userVolume(name, build.directory);
  return build.userVolume(
    name,
    type === "disk" ? build.wholeDisk(match) : build.on(match, { minSize: "1GiB", maxSize }),
    filesystem ? { filesystem: { type: filesystem } } : {},
    isEncrypted ? build.encrypted([build.key.nodeId(0)]) : {},
  );
}

function patchesOf({ volumes, legacy, keys, option }: Wishes, kms = kmsAddress): Patch[] {
  const known = {
    tpm: build.key.tpm(0),
    passphrase: build.key.passphrase(1, "correct horse"),
    kms: build.key.kms(2, kms),
    deadKms: build.key.kms(2, "https://dead.example:4050"),
  };
  const chosen = keys.map((key) => known[key]).sort((a, b) => a.slot - b.slot);
  const encryption = build.encrypted(chosen, option ? { options: [option] } : {});
  return [
    ...Object.entries(volumes).flatMap(([name, each]) => (each ? [documentOf(name, each)] : [])),
    ...(legacy ? [build.legacyDisk(legacy)] : []),
    ...(keys.length > 0 ? [build.systemVolume("STATE", encryption)] : []),
  ];
}

function withEdit(wishes: Wishes, edit: Edit, machine: Machine): Wishes {
  const { volumes, keys } = wishes;
  switch (edit.type) {
    case "declare":
      return { ...wishes, volumes: { ...volumes, [edit.name]: edit.volume } };
    case "change": {
      const old = volumes[edit.name];
      return { ...wishes, volumes: { ...volumes, [edit.name]: old && { ...old, ...edit.to } } };
    }
    case "respell": {
      const respelled = Object.entries(volumes).map(([name, old]) => {
        const disk = machine.volumes.diskOf(`u-${name}`);
        return [name, old && disk ? { ...old, match: build.bySerial(disk.serial) } : old];
      });
      return { ...wishes, volumes: Object.fromEntries(respelled) };
    }
    case "set":
      return { ...wishes, ...edit.to };
    case "key": {
      const isKms = (key: Key) => key === "kms" || key === "deadKms";
      const others = keys.filter((key) => key !== edit.key && !(isKms(key) && isKms(edit.key)));
      if (keys.length === 0) return wishes;
      return { ...wishes, keys: keys.includes(edit.key) ? others : [...others, edit.key] };
    }
  }
}

/** Creates the cluster with which a story begins. */
export async function prepareVolumes(story: VolumeStory): Promise<Simulation> {
  const { keys, thirdDisks, isBringUp } = story;
  const setup = { ...story, patches: patchesOf({ volumes: {}, keys }), isGenerated: true };
  const sim = isBringUp ? new Simulation(setup) : await Simulation.running(setup);
  for (const [index, { disks }] of sim.cluster.machines.entries()) {
    const holds = thirdDisks[index % thirdDisks.length];
    // In every second story, a disk that is used as a whole has no signature.
    const isRaw = holds === "filesystem" && story.seed % 2 === 1;
    disks.add("sdc", { holds, ...(isRaw && { format: "raw" }) });
    disks.add("sdd", { size: "128GiB" });
  }
  return sim;
}

/**
 * Plays a story on the cluster from `prepareVolumes`.
 *
 * @returns The outcome.
 * @throws {ViolationError} With the history that led to it.
 */
export async function playVolumes(sim: Simulation, story: VolumeStory, tally: Tally) {
  let wishes: Wishes[] = sim.cluster.machines.map(() => ({ volumes: {}, keys: story.keys }));
  for (const round of story.volumeRounds) {
    sim.cluster.trace(`* round ${JSON.stringify(round)}`);
    wishes = await playRound(sim, wishes, round, tally);
    if (round.reboot === "powerCut") assertSurvivesPowerCut(sim);
    if (round.reboot !== "command") continue;
    const assertSameVolumes = watchVolumes(sim);
    const { outcome, error } = await acceptingSwaps(sim, () => sim.reboot());
    sim.assert(outcome === "succeeded", `volumes: a reboot after a green run stops: ${error}`);
    assertSameVolumes();
  }
  return "volumes";
}

/**
 * Declares the wishes, in the order of the machines. The other patches stay. The user allows a new
 * address of the KMS only if that address is correct.
 */
function declare({ stack, cluster, user }: Simulation, wishes: readonly Wishes[]): void {
  const correct = stack.nodes.filter((_, index) => wishes[index]?.keys.includes("kms"));
  user.exported = { allow: correct.map(({ hostname }) => `check/kms-address/${hostname}`) };
  for (const [index, node] of stack.nodes.entries()) {
    const others = node.patches.filter((patch) => typeof patch === "string");
    node.patches = [...others, ...patchesOf(wishes[index] as Wishes, cluster.kmsAddresses[0])];
  }
}

/** Returns a function that checks that each volume that is still declared shows the same data. */
function watchVolumes(sim: Simulation): () => void {
  const before = sim.cluster.machines.map((machine) => [machine, readyVolumesOf(machine)] as const);
  return () => {
    const problems = before.flatMap(([machine, volumes]) => {
      const declared = [...volumes].filter(([id]) => id in machine.volumes.statuses);
      return findChangedVolumes(machine, new Map(declared));
    });
    const failed = sim.cluster.machines.filter(({ volumes }) => volumes.hasFailure);
    problems.push(...failed.map(({ hostname }) => `a volume of ${hostname} is not ready`));
    sim.assert(problems.length === 0, `success: ${problems.join(", ")}`);
  };
}

/** Ends with a green run, and returns the wishes of that run. */
async function playRound(sim: Simulation, before: Wishes[], round: Round, tally: Tally) {
  const { machines } = sim.cluster;
  const withEdits = (all: Wishes[], edits: readonly Edit[]) =>
    machines.map((machine, index) =>
      edits
        .filter(({ node }) => node === "all" || node % machines.length === index)
        .reduce((wishes, edit) => withEdit(wishes, edit, machine), all[index] as Wishes),
    );
  const edited = withEdits(before, round.edits);
  const respelled = withEdits(before, [{ type: "respell", node: "all" }]);
  const assertSameVolumes = watchVolumes(sim);
  const swapping = round.swap === undefined ? undefined : machines[round.swap % machines.length];
  const { talosVersion } = sim.stack;
  const hasSwapped = prepareRound(sim, round, swapping);

  declare(sim, edited);
  const run = await upWithConsent(sim, round);
  swapping?.disks.keepNames();
  const checks = run.plan?.prevented.refusals.map(({ check }) => check) ?? [];
  tally(`volumes: ${[run.outcome, ...new Set(checks)].join(" ")}`);
  if (run.outcome === "succeeded") {
    assertSameVolumes();
    return edited;
  }

  // After a swap, the user selects disks by their serial numbers, which machine.disks cannot do.
  const usesNames = swapping && before[machines.indexOf(swapping)]?.legacy;
  if (hasSwapped() && usesNames) {
    swapping.disks.swapAtNextBoot("sdc", "sdd");
    sim.powerCycle(swapping.hostname);
    sim.wait(300);
  }
  // An upgrade boots with the active config, so the refusal asks for the KMS's new address first.
  if (round.movesKms && run.outcome === "refused") sim.stack.talosVersion = talosVersion;
  const wishes = hasSwapped() && !usesNames ? respelled : before;
  declare(sim, wishes);
  const { outcome, error } = await acceptingSwaps(sim, () => sim.up());
  sim.assert(outcome === "succeeded", `volumes: going back stops: ${error}`);
  assertSameVolumes();
  return wishes;
}

/** Does what a round has besides its edits. Returns a function that tells if the swap has come. */
function prepareRound(sim: Simulation, round: Round, swapping: Machine | undefined) {
  const { stack, cluster } = sim;
  if (round.reboot === "upgrade" && cluster.exists)
    stack.talosVersion = stack.talosVersion.replace(/\d+$/, (patch) => `${Number(patch) + 1}`);
  if (round.reboot === "patch" && stack.nodes[0]?.patches.includes("needsReboot"))
    stack.revert("needsReboot");
  else if (round.reboot === "patch") stack.patch("needsReboot");
  if (round.movesKms) sim.moveKms(`https://kms-${cluster.nextId()}.example:4050`);
  if (cluster.exists) swapping?.disks.swapAtNextBoot("sdc", "sdd");
  const changes = swapping?.disks.changes;
  return () => swapping?.disks.changes !== changes;
}

/** Runs `pulumi up`, and again after a kill or after the user has listed the data to erase. */
async function upWithConsent(sim: Simulation, { kill, consents }: Round): Promise<RunResult> {
  const first = await upWithKill(sim, kill);
  if (first.outcome === "killed") return sim.up();
  return consents && consentTo(sim, first) ? sim.up() : first;
}

/** Puts the data that a run's refusals list into `eraseData`. False if they list none. */
function consentTo({ stack }: Simulation, { plan, stops }: RunResult): boolean {
  const refusals = [
    ...(plan?.prevented.refusals ?? []),
    ...stops.map(({ nodes = [], remedies = [] }) => ({ hostnames: hostnamesOf(nodes), remedies })),
  ];
  const consents = refusals.flatMap(({ hostnames, remedies }) =>
    remedies.flatMap((remedy) =>
      remedy.action === "erase-data" ? hostnames.map((each) => [each, remedy.names] as const) : [],
    ),
  );
  for (const [hostname, names] of consents)
    stack.node(hostname).eraseData = [...(stack.node(hostname).eraseData ?? []), ...names];
  return consents.length > 0;
}

/** Repeats a run while it refuses to reboot a node that finds a volume by its disk's name. */
async function acceptingSwaps(sim: Simulation, run: () => Promise<RunResult>): Promise<RunResult> {
  let result = await run();
  for (const _ of sim.stack.nodes)
    if (result.error.includes("If names swap") && consentTo(sim, result)) result = await run();
  return result;
}
