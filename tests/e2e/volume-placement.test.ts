/**
 * Compares phoebe's placement of volumes with Talos's own code, in lab/tools/volumes, on generated
 * machines. It needs Go, but no lab.
 */
import { join } from "node:path";
import { execa } from "execa";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { goEnvironment } from "../../lab/go.ts";
import { ensureGo } from "../../lab/install-tools.ts";
import type { DiskContent } from "../../lib/clients/talos/api.ts";
import { selectDisks } from "../../lib/machine-config/install-disk.ts";
import { type Placement, placeVolumes } from "../../lib/machine-config/volume-placement.ts";
import { packageRoot } from "../../lib/util/paths.ts";

await ensureGo();

const seed = Number(process.env.SIMULATION_SEED ?? 1);
const [MiB, GiB] = [2 ** 20, 2 ** 30];
const systemDisk = "/dev/sda";

interface Answer {
  readonly error?: string;
  readonly selected: string[];
  readonly contents: DiskContent[];
  readonly volumes: Record<string, string>;
}

async function askTalos(questions: readonly object[]): Promise<Answer[]> {
  const cwd = join(packageRoot, "lab/tools/volumes");
  const input = JSON.stringify(questions.map((question) => ({ ...question, systemDisk })));
  return JSON.parse((await execa("go", ["run", "."], { cwd, env: goEnvironment, input })).stdout);
}

const oneOf = fc.constantFrom;
const optional = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined, freq: 2 });

/** Few sizes, so that volumes often fill a disk exactly, or miss that by the GPT's own space. */
const bytes = fc
  .tuple(
    oneOf(1, 4, 10, 10, 20, 30, 40, 60),
    oneOf(0, 0, 0, -MiB, -2 * MiB, -3 * MiB, -40_960, 4096),
  )
  .map(([size, difference]) => size * GiB + difference);

const diskAt = (dev_path: string, formats: readonly string[], labels: readonly string[]) =>
  fc
    .record({
      format: oneOf(...formats),
      size: oneOf(20 * GiB, 40 * GiB, 60 * GiB, 100 * GiB, 100 * GiB, 250_059_350_016),
      sector_size: oneOf(512, 4096),
      io_size: oneOf(512, 4096, 4 * MiB, 33_553_920 + 512),
      readonly: oneOf(false, false, false, false, false, dev_path !== systemDisk),
      rotational: fc.boolean(),
      model: oneOf("", "Samsung SSD 990", "WDC  WUH7218"),
      serial: oneOf("", "S7A1", "0123"),
      transport: oneOf("", "sata", "nvme"),
      symlinks: fc.subarray([`/dev/disk/by-id/ata-${dev_path.slice(5)}`, "/dev/disk/by-path/p"]),
      labels: fc.shuffledSubarray([...labels, "", ""]),
      sizes: fc.array(bytes, { minLength: 5, maxLength: 5 }),
    })
    .map(({ format, labels, sizes, ...spec }) => ({
      // Talos checks a blank disk as a file, whose sectors have 512 bytes.
      spec: { ...spec, dev_path, sector_size: format ? spec.sector_size : 512 },
      format,
      partitions: labels.map((label, index) => ({ label, bytes: sizes[index] })),
    }));

const dataFormats = ["", "", "", "gpt", "gpt", "xfs", "ext4"];
const disks = fc.tuple(
  diskAt("/dev/nvme0n1", dataFormats, ["other", "u-a"]),
  diskAt(systemDisk, ["gpt"], []).map((disk) => ({
    ...disk,
    partitions: [{ label: "BOOT", bytes: 2 * GiB }],
  })),
  diskAt("/dev/sdb", dataFormats, ["other", "u-b"]),
  diskAt("/dev/sdc", dataFormats, ["other"]),
);

const pattern = oneOf(
  ...["sd[[:alpha:]]$", "^/dev/sd[b-z]$", "(?i)samsung", "(?i:SD)b", "[[:^digit:]]$", "^$"],
  ...["nvme\\\\d+n1\\\\z", "\\\\Asd|\\\\pL1", "\\\\Q/dev/\\\\Esd.", "(?P<a>WDC) +", "(?U)S.+1"],
);
const text = oneOf("disk.dev_path", "disk.model", "disk.serial", "disk.transport");
const field = oneOf("serial", "model", "transport", "rotational", "symlinks", "size", "wwid");
const path = oneOf("/dev/nvme0n1", "/dev/sdb", "/dev/sdc");
const byPath = path.map((each) => `disk.dev_path == '${each}'`);
const condition = fc.oneof(
  byPath,
  oneOf("disk.rotational", "disk.transport == 'nvme'", "disk.serial in ['S7A1', 'has(']"),
  oneOf("int(disk.size) > 50000000000", "// all\ntrue"),
  oneOf("glob('*SSD*', disk.model)", "disk.symlinks.exists(s, s.contains('by-id'))"),
  oneOf("size(disk.symlinks) > 1", "disk.sector_size == 4096u", 'disk.model != r"matches(\\d"'),
  fc
    .tuple(oneOf("<", ">=", "=="), oneOf(40, 100, 250), oneOf("GB", "GiB"))
    .map(([operator, amount, unit]) => `disk.size ${operator} ${amount}u * ${unit}`),
  field.map((name) => `has(disk.${name})`),
  fc.tuple(text, pattern).map(([each, re]) => `${each}.matches('${re}')`),
  fc.tuple(text, pattern).map(([each, re]) => `matches(${each}, "${re}") // has(it's)\n`),
);
const selector = fc.oneof(
  condition,
  fc
    .tuple(condition, oneOf("&&", "||", "&& !", "=="), condition)
    .map(([a, operator, b]) => `(${a}) ${operator}(${b})`),
  condition.map((each) => `!system_disk && !(${each})`),
);

const provisioning = (match: fc.Arbitrary<string>) =>
  fc.record({
    diskSelector: fc.record({ match }),
    minSize: optional(fc.oneof(oneOf("1GiB", "0", "1,000 MB"), bytes.map(String))),
    maxSize: optional(
      fc
        .tuple(oneOf("", "", "-"), fc.oneof(bytes, oneOf("25%", "50%", "33.9%", "100%", "5 GB")))
        .map((parts) => parts.join("")),
    ),
    grow: optional(fc.boolean()),
  });

const anyDisk = fc.oneof(oneOf("!system_disk", "true"), byPath, selector);
const partition = (kind: string, name: string, match = anyDisk) =>
  optional(provisioning(match).map((each) => ({ kind, name, provisioning: each })));
const wholeDisk = (name: string) =>
  optional(
    fc.oneof(byPath, byPath, byPath, condition).map((match) => ({
      ...{ kind: "UserVolumeConfig", name, volumeType: "disk" },
      provisioning: { diskSelector: { match } },
    })),
  );
const mostlySystemDisk = fc.oneof(oneOf("system_disk", "true"), anyDisk);
const config = fc
  .tuple(
    partition("VolumeConfig", "EPHEMERAL", mostlySystemDisk),
    optional(partition("VolumeConfig", "ETCD", mostlySystemDisk)),
    ...["a", "b", "y"].map((name) => partition("UserVolumeConfig", name)),
    partition("RawVolumeConfig", "osd"),
    optional(partition("SwapVolumeConfig", "swap")),
    optional(wholeDisk("data")),
    optional(wholeDisk("z")),
  )
  .map((documents) =>
    [
      { version: "v1alpha1", machine: { type: "worker" } },
      ...documents.flatMap((each) => (each ? { apiVersion: "v1alpha1", ...each } : [])),
    ]
      .map((document) => JSON.stringify(document))
      .join("\n---\n"),
  );

function inTalosTerms({ outcome }: Placement): string | undefined {
  if (outcome.type === "new") return outcome.targets[0]?.disk.dev_path;
  return outcome.type === "conflict" ? "fails" : outcome.type;
}

test("a selector matches the disks that it matches in Talos", async () => {
  const questions = await fc.sample(fc.record({ selector, disks }), { seed, numRuns: 1000 });
  const answers = await askTalos(questions);
  for (const [index, question] of questions.entries()) {
    const specs = question.disks.map(({ spec }) => spec);
    const selected = await selectDisks(question.selector, specs, systemDisk);
    const { error, selected: expected } = answers[index] as Answer;
    expect(
      selected?.map(({ dev_path }) => dev_path),
      question.selector,
    ).toEqual(error ?? expected);
  }
});

test("1,000 layouts put each volume where Talos puts it", async () => {
  const questions = await fc.sample(fc.record({ config, disks }), { seed, numRuns: 4000 });
  const answers = await askTalos(questions);
  // Talos refuses some configs, such as one whose minSize exceeds its maxSize.
  const valid = questions
    .map((question, index) => ({ ...question, ...(answers[index] as Answer) }))
    .filter(({ error }) => !error)
    .slice(0, 1000);
  expect(valid).toHaveLength(1000);

  for (const { config, disks, contents, volumes } of valid) {
    const storage = { disks: disks.map(({ spec }) => spec), contents, statuses: {} };
    const placed = (await placeVolumes(config, storage, systemDisk))
      .filter(({ volume }) => volume.type !== "directory")
      .map((placement) => [placement.volume.id, inTalosTerms(placement)]);
    expect(Object.fromEntries(placed), `${config}\n${JSON.stringify(storage)}`).toEqual(volumes);
  }

  // Layouts that all fail at their first volume would show little.
  const outcomes = valid.flatMap(({ volumes }) =>
    Object.entries(volumes).flatMap(([id, outcome]) => (id.includes("-") ? outcome : [])),
  );
  for (const outcome of ["fails", "found", "/dev/nvme0n1", "/dev/sdb", "/dev/sdc"])
    expect(outcomes.filter((each) => each === outcome).length, outcome).toBeGreaterThan(50);
});
