/**
 * Finds volume data on a node's disk through the Talos API, so that a restore does not erase a
 * volume's last replica. It works without the Kubernetes API.
 */
import { posix } from "node:path";
import pMap from "p-map";
import type { Partition } from "../../clients/talos/api.ts";
import type { ReadContext } from "../../rollout/model/context.ts";
import type { NodeRef } from "../../rollout/model/declared.ts";

/**
 * The default data directories of common storage provisioners. Checking them also finds volumes
 * that were created after the snapshot.
 */
const defaultPaths = [
  "/var/lib/longhorn/replicas",
  "/var/lib/rook",
  "/var/openebs",
  "/var/local-path-provisioner",
  "/opt/local-path-provisioner",
];

/** Talos mounts user volumes here. Those of the type `directory` are part of EPHEMERAL. */
const userVolumes = "/var/mnt";

const isWithin = (path: string, parent: string) => `${path}/`.startsWith(`${parent}/`);

/**
 * Lists the directories on a node's EPHEMERAL partition that hold volume data.
 *
 * @param knownPaths - Directories to check besides the defaults.
 */
export async function findLocalVolumes(
  { talos }: ReadContext,
  { address }: NodeRef,
  partitions: readonly Partition[],
  knownPaths: readonly string[],
): Promise<string[]> {
  const otherMounts = partitions
    .filter(({ label }) => label !== "EPHEMERAL")
    .flatMap(({ mountPath }) => mountPath ?? []);
  const names = await talos.listDirectory(address, userVolumes);
  const paths = [...defaultPaths, ...knownPaths, ...names.map((name) => `${userVolumes}/${name}`)];

  const candidates = [...new Set(paths.map((path) => posix.resolve("/", path)))]
    // /opt is an overlay whose writable layer is under /var.
    .filter((path) => isWithin(path, "/var") || isWithin(path, "/opt"))
    .filter((path) => !otherMounts.some((mount) => isWithin(path, mount)));
  const contents = await pMap(candidates, (path) => talos.listDirectory(address, path), {
    concurrency: 4,
  });
  return candidates.filter((_, index) => contents[index]?.length);
}
