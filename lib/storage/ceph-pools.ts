/**
 * Works out from Rook's pool objects how many hosts Ceph needs to keep all of its data. Kubernetes
 * does not show which OSD holds which data, so the worst placement that a pool permits counts. A
 * pool that was created without Rook is known only from its PersistentVolumes, and has no copies.
 *
 * @see https://rook.io/docs/rook/latest/CRDs/Block-Storage/ceph-block-pool-crd/
 */

import type { PersistentVolume, Pod } from "../clients/kubernetes/types.ts";
import { type ListResources, qualifiedName } from "./objects.ts";

interface PoolSpec {
  /** The pool's name in Ceph, if it differs from the object's. */
  readonly name?: string;
  readonly failureDomain?: string;
  readonly deviceClass?: string;
  readonly replicated?: { readonly size?: number; readonly replicasPerFailureDomain?: number };
  readonly erasureCoded?: { readonly dataChunks?: number; readonly codingChunks?: number };
  readonly parameters?: Readonly<Record<string, string>>;
}

/** The spec of a filesystem, an object store or an object zone. */
interface PoolOwnerSpec {
  readonly metadataPool?: PoolSpec;
  readonly dataPool?: PoolSpec;
  readonly dataPools?: readonly PoolSpec[];
}

export interface Pool extends PoolSpec {
  readonly namespace: string;
  /** Identifies the pool in a message. */
  readonly description: string;
}

/** Lists the pools, except the manager's, which Ceph creates again. */
export async function listPools(
  list: ListResources,
  volumes: readonly PersistentVolume[],
): Promise<Pool[]> {
  const owners = ["cephfilesystems", "cephobjectstores", "cephobjectzones"];
  const [blockPools, ...others] = await Promise.all([
    list<{ spec: PoolSpec }>("cephblockpools"),
    ...owners.map((plural) => list<{ spec: PoolOwnerSpec }>(plural)),
  ]);
  const declared = [
    ...blockPools.map((object) => ({ object, specs: [object.spec] })),
    ...others.flat().map((object) => {
      const { metadataPool, dataPool, dataPools = [] } = object.spec;
      // A store that uses the pools of another object has empty specs of its own.
      const specs = [metadataPool, dataPool, ...dataPools];
      return { object, specs: specs.filter((each) => each && piecesOf(each).stored > 0) };
    }),
  ];
  const pools = declared
    .flatMap(({ object, specs }) =>
      specs.map((spec) => ({
        ...spec,
        namespace: object.metadata.namespace,
        description: `a pool of ${qualifiedName(object)}`,
      })),
    )
    .filter(({ name }) => name !== ".mgr");
  const [filesystems = []] = others;
  const knownNames = [
    ...blockPools.map(
      ({ metadata, spec }) => `${metadata.namespace}/${spec.name || metadata.name}`,
    ),
    ...filesystems.map(qualifiedName),
  ];
  return [...pools, ...findUndeclaredPools(volumes, knownNames)];
}

/**
 * Finds the pools and filesystems that have a PersistentVolume, but no object of Rook. The
 * `clusterID` of a volume is the namespace of its Ceph cluster.
 *
 * @param knownNames - The declared block pools and filesystems, as `<namespace>/<name>`.
 */
function findUndeclaredPools(
  volumes: readonly PersistentVolume[],
  knownNames: readonly string[],
): Pool[] {
  return volumes.flatMap(({ spec }) => {
    const { clusterID: namespace = "", fsName, pool, dataPool } = spec.csi?.volumeAttributes ?? {};
    return (fsName ? [fsName] : [pool, dataPool])
      .filter((name) => name && !knownNames.includes(`${namespace}/${name}`))
      .map((name) => ({
        namespace,
        description: `the pool ${name}, which Rook does not declare`,
        // Assume the worst: all copies of an object may be on one host.
        failureDomain: "osd",
      }));
  });
}

/** In how many failure domains a pool stores an object, and how many of them restore it. */
function piecesOf({ replicated, erasureCoded }: PoolSpec) {
  const { size = 0, replicasPerFailureDomain } = replicated ?? {};
  const { dataChunks = 0, codingChunks = 0 } = erasureCoded ?? {};
  return size > 0
    ? { stored: Math.floor(size / (replicasPerFailureDomain || 1)), required: 1 }
    : { stored: dataChunks + codingChunks, required: dataChunks || 1 };
}

/** Returns the name of an OSD's Node. On a drained node, only the pod's selector has it. */
export const nodeNameOfOsd = ({ spec }: Pod) =>
  spec.nodeName ?? spec.nodeSelector?.["kubernetes.io/hostname"];

/** Whether a pool may store data on an OSD. */
export const mayUse = ({ deviceClass }: Pool, { metadata }: Pod) =>
  !deviceClass || deviceClass === (metadata.labels?.["device-class"] ?? deviceClass);

/**
 * Returns how many hosts of a pool's OSDs have to remain, so that every object can still be read.
 * That is `Infinity` if the pool may keep all copies of an object on one host.
 */
export function hostsNeededBy(pool: Pool, osds: readonly Pod[]): number {
  const failureDomain = pool.failureDomain || "host";
  if (failureDomain === "osd" || pool.parameters?.crush_rule) return Infinity;
  const domainOf = (osd: Pod) =>
    failureDomain === "host"
      ? nodeNameOfOsd(osd)
      : osd.metadata.labels?.[`topology-location-${failureDomain}`];
  const { stored, required } = piecesOf(pool);
  // A pool that wants more failure domains than there are stays undersized.
  const holders = Math.min(stored, new Set(osds.map(domainOf)).size);
  return new Set(osds.map(nodeNameOfOsd)).size - holders + required;
}
