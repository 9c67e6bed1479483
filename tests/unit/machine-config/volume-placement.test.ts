/** Chosen layouts. tests/e2e/volume-placement.test.ts compares generated ones with Talos's code. */
import { expect, test } from "vitest";
import type { DiskContent } from "../../../lib/clients/talos/api.ts";
import { placeVolumes, targetsOf } from "../../../lib/machine-config/volume-placement.ts";

const GiB = 2 ** 30;
const disks = ["a", "b", "c"].map((name) => ({ dev_path: `/dev/sd${name}`, size: 100 * GiB }));
const onSdb = "disk.dev_path == '/dev/sdb'";

const volume = (name: string, sizes: object, match = onSdb, kind = "UserVolumeConfig") => ({
  kind,
  name,
  provisioning: { diskSelector: { match }, ...sizes },
});

async function place(documents: readonly object[], contents: DiskContent[] = [], statuses = {}) {
  const config = documents.map((each) => JSON.stringify(each)).join("\n---\n");
  const placements = await placeVolumes(config, { disks, contents, statuses }, "/dev/sda");
  return placements.filter(({ volume: { id } }) => id.includes("-") || id === "IMAGECACHE");
}

async function describeAll(...args: Parameters<typeof place>): Promise<string> {
  const described = (await place(...args)).map((placement) => {
    const { volume, outcome } = placement;
    const disk = targetsOf(placement)[0]?.disk.dev_path;
    return `${volume.id}: ${disk ?? ("reason" in outcome ? outcome.reason : outcome.type)}`;
  });
  return described.join(", ");
}

const imageCache = { kind: "VolumeConfig", name: "IMAGECACHE" };
const cacheEnabled = { kind: "ImageCacheConfig", local: { enabled: true } };

test.each<[string, object[], string]>([
  ["a GPT needs space too", [volume("a", { minSize: "100GiB" })], "u-a: no room"],
  [
    "a negative size counts as small",
    [volume("a", { minSize: "1GiB" }), volume("b", { maxSize: "-20GiB" })],
    "u-b: /dev/sdb, u-a: /dev/sdb",
  ],
  [
    "a raw volume's size has no sign",
    [
      volume("a", { maxSize: "-10GiB" }, onSdb, "RawVolumeConfig"),
      volume("b", { minSize: "50GiB" }),
    ],
    "r-a: /dev/sdb, u-b: /dev/sdb",
  ],
  [
    "a partition takes the disk of a later volume",
    [volume("a", { maxSize: "10GiB" }, "!system_disk"), { ...volume("b", {}), volumeType: "disk" }],
    "u-a: /dev/sdb, u-b: conflict",
  ],
  [
    "a whole disk has no room for a later partition",
    [{ ...volume("a", {}), volumeType: "disk" }, volume("b", { grow: true }, "!system_disk")],
    "u-a: /dev/sdb, u-b: /dev/sdc",
  ],
  [
    "a failed volume holds up later ones",
    [volume("a", {}, "false"), volume("b", {})],
    "u-a: no disk, u-b: earlier volume",
  ],
  ["IMAGECACHE has its own sizes", [imageCache, cacheEnabled], "IMAGECACHE: /dev/sda"],
  ["IMAGECACHE needs the cache to be enabled", [imageCache], ""],
  [
    "a pattern has RE2's syntax",
    [volume("a", {}, "disk.dev_path.matches('(?i)SD[[:alpha:]]') && !system_disk")],
    "u-a: /dev/sdb",
  ],
  ["an empty field is not set", [volume("a", {}, "has(disk.serial)")], "u-a: no disk"],
])("%s", async (_, documents, expected) => {
  expect(await describeAll(documents)).toBe(expected);
});

test("phoebe cannot tell what a pattern that only JavaScript accepts selects", async () => {
  const [placement] = await place([volume("a", {}, "disk.model.matches('(?=a)')")]);
  expect(placement?.outcome.type).toBe("unknown");
});

test("a volume that is ready holds up no other, although its disk has gone", async () => {
  const documents = [volume("a", {}, "false"), volume("b", {})];
  const statuses = { "u-a": { phase: "ready", type: "partition" } };
  expect(await describeAll(documents, [], statuses)).toBe("u-a: no disk, u-b: /dev/sdb");
});

test("a partition whose number is out of order counts as overwritten", async () => {
  const partition = (number: number, offset: number) => ({
    ...{ device: `/dev/sdb${number}`, parent: "/dev/sdb", format: "ext4" },
    ...{ offset, bytes: 10 * GiB },
  });
  const contents = [
    { device: "/dev/sdb", format: "gpt" },
    partition(1, 50 * GiB),
    partition(2, GiB),
  ];
  const targets = (await place([volume("a", {})], contents)).flatMap(targetsOf);
  expect(targets).toMatchObject([{ overwrites: [{ device: "/dev/sdb1" }] }]);
});
