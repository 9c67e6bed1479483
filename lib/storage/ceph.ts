import type { Pod } from "../clients/kubernetes/types.ts";
import { hostsNeededBy, listPools, mayUse, nodeNameOfOsd, type Pool } from "./ceph-pools.ts";
import { type DataSource, type KnownData, pathOf, type Volume } from "./data.ts";
import { type ListResources, qualifiedName, type StorageObject } from "./objects.ts";
import type { DrainBlocker, StorageProblem, StorageSystem } from "./system.ts";

interface CephCluster extends StorageObject {
  readonly spec: {
    readonly dataDirHostPath?: string;
    readonly disruptionManagement?: { readonly pgHealthyRegex?: string };
    readonly external?: { readonly enable?: boolean };
    readonly mon?: { readonly count?: number };
  };
  readonly status?: {
    readonly ceph?: {
      readonly health?: string;
      readonly lastChecked?: string;
      readonly details?: Record<string, { readonly message: string; readonly severity?: string }>;
    };
  };
}

/** The age at which a Ceph status is reported as old. Rook refreshes it once a minute. */
const staleAfterSeconds = 300;

/**
 * The Ceph health checks that delay a node's disruption. Rook adds "error" if it cannot query Ceph.
 *
 * @see https://docs.ceph.com/en/latest/rados/operations/health-checks/
 */
const blockingChecks = ["PG_DEGRADED", "PG_AVAILABILITY", "MON_DOWN", "error"];
/**
 * The checks that also delay a disruption if their severity is HEALTH_ERR, even when muted, because
 * they are about data or quorum. Without a manager, Ceph does not know the state of its data. Any
 * other error, such as an insecure key type or a crashed module, is only reported.
 */
const blockingErrors = /^(PG_|OSD_(?!OUT_OF_ORDER)|OBJECT_|POOL_|BLUE|MON_|MDS_|FS_|MGR_DOWN)/;

/** The label `app` of the daemons whose loss a health check reports. */
const daemonsByCheck: Readonly<Record<string, string>> = {
  PG_DEGRADED: "rook-ceph-osd",
  PG_AVAILABILITY: "rook-ceph-osd",
  MON_DOWN: "rook-ceph-mon",
};

/** The checks for Ceph clusters that Rook manages. External clusters are ignored. */
export const ceph: StorageSystem = {
  name: "Ceph",
  group: "ceph.rook.io",
  version: "v1",
  statusLagSeconds: 60,
  // While an OSD is down, and until all placement groups are clean again, Rook replaces its budget
  // for all OSDs with a closed budget for each other failure domain, such as a host. See
  // pkg/operator/ceph/disruption/clusterdisruption/osd.go in Rook.
  budgets: {
    matches: ({ spec }) =>
      /"rook-ceph-(osd|mon)"|"topology-location-/.test(JSON.stringify(spec.selector ?? {})),
    namespacesFrom: "cephclusters",
    needsCordon: async () => false,
    explain: async (_, { metadata: { namespace, name } }, nodeName) => ({
      fact:
        `Rook holds ${nodeName} back with the PodDisruptionBudget ${namespace}/${name}, because ` +
        "a daemon is down or placement groups are not clean",
      remedy:
        "Bring Ceph's monitors and OSDs up, and all placement groups to active+clean. To see " +
        `what is missing, run kubectl rook-ceph -n ${namespace} ceph status. If that shows a ` +
        "backfill in progress, try again once it has finished.",
      // Rook does not publish the progress of a backfill.
      delaySeconds: Infinity,
    }),
  },
  // A Ceph that Rook does not manage has the same drivers, but runs outside a Talos cluster.
  csiDrivers: [/(^|\.)(rbd|cephfs|nfs)\.csi\.ceph\.com$/],
  override: {
    form: "ceph/<namespace>/<name>/<check>=<limit>",
    example: "ceph/rook-ceph/rook-ceph/PG_DEGRADED=32",
    pattern: /^[\w.-]+\/[\w.-]+\/[\w.-]+(=[1-9]\d*)?$/,
    allows:
      "Lets the run continue while this Ceph health check fails. **This can lose data.** For " +
      "`PG_DEGRADED`, the limit is the number of degraded placement groups plus the number of " +
      "undersized placement groups. For other checks, it is the count in Ceph's message. phoebe " +
      "still waits for Rook's PodDisruptionBudgets",
    mayBePermanent: false,
  },
  overrideRisk: "can lose data",
  readData,

  async readHealth(list, now) {
    const clusters = await listLocalClusters(list);
    return {
      problems: clusters.flatMap((cluster) => findProblems(cluster, now)),
      unknown: clusters.flatMap(findUnknown),
      refreshedAt: Object.fromEntries(
        clusters.map((cluster) => [
          qualifiedName(cluster),
          cluster.status?.ceph?.lastChecked ?? "",
        ]),
      ),
    };
  },

  async findCopies({ listPodsIn }, { part, reason }) {
    const [namespace = ""] = part.split("/");
    const app = daemonsByCheck[reason];
    const pods = app ? await listPodsIn(namespace) : [];
    return daemonsIn(pods, app);
  },

  async listCopies({ list, listPodsIn }) {
    const listIn = async (cluster: CephCluster) => {
      const pods = await listPodsIn(cluster.metadata.namespace);
      const name = qualifiedName(cluster);
      return [
        { name: `the OSDs of ${name}`, copies: daemonsIn(pods, "rook-ceph-osd") },
        { name: `the monitors of ${name}`, copies: daemonsIn(pods, "rook-ceph-mon") },
      ];
    };
    return (await Promise.all((await listLocalClusters(list)).map(listIn))).flat();
  },
};

const daemonsIn = (pods: readonly Pod[], app: string | undefined) =>
  pods.filter(({ metadata }) => metadata.labels?.app === app).map((pod) => ({ pod }));

async function listLocalClusters(list: ListResources): Promise<CephCluster[]> {
  return (await list<CephCluster>("cephclusters")).filter(({ spec }) => !spec.external?.enable);
}

/** Names a Ceph cluster whose status may hide problems. Rook's own error replaces all checks. */
function findUnknown(cluster: CephCluster): string[] {
  const { lastChecked, details = {} } = cluster.status?.ceph ?? {};
  return !lastChecked || details.error ? [qualifiedName(cluster)] : [];
}

function findProblems(cluster: CephCluster, now: number): StorageProblem[] {
  const { health, lastChecked, details = {} } = cluster.status?.ceph ?? {};
  const part = qualifiedName(cluster);
  const common = { type: "CephCheckPassed", part, waitPolicy: "until-stalled" } as const;
  const stale = { ...common, type: "StatusCurrent", status: "Unknown", reason: "Stale" } as const;
  if (!lastChecked) return [{ ...stale, message: "Rook has not checked it since it was created" }];

  const problems = Object.entries(details)
    .filter(([check, { severity }]) => blockingChecks.includes(check) || severity === "HEALTH_ERR")
    .map(([check, { message }]): StorageProblem => {
      const blocks = blockingChecks.includes(check) || blockingErrors.test(check);
      return {
        ...common,
        part: `${part}/${check}`,
        reason: check,
        message,
        ...(blocks && sizeOf(message)),
        waitPolicy: blocks ? "until-stalled" : "no-wait",
        // Rook replaces a lost monitor after ten minutes.
        delaySeconds: check === "MON_DOWN" ? 900 : undefined,
        blocksSecondDrain: message.includes("undersized") ? describeUndersized(cluster) : undefined,
      };
    });
  if (health === "HEALTH_ERR" && problems.length === 0)
    problems.push({ ...common, reason: "HEALTH_ERR", message: "its health is HEALTH_ERR" });
  // An old status only causes a warning, because its age depends on two computers' clocks. The
  // storage check before a drain separately waits until the status changes.
  if (now - Date.parse(lastChecked) / 1000 > staleAfterSeconds) {
    const message = `Rook has not checked it since ${lastChecked}`;
    problems.push({ ...stale, message, waitPolicy: "no-wait" });
  }
  return problems;
}

/**
 * Explains what undersized placement groups mean for drains. Undefined if the user has told Rook
 * which states count as clean.
 */
function describeUndersized({ metadata, spec }: CephCluster): DrainBlocker | undefined {
  if (spec.disruptionManagement?.pgHealthyRegex) return undefined;
  return {
    fact: "after one drain, Rook allows no other while placement groups are undersized",
    remedy:
      `Run kubectl rook-ceph -n ${metadata.namespace} ceph status. Replace any lost OSD, and let a ` +
      "backfill finish. If a pool wants more replicas than there are nodes with OSDs, add such a " +
      "node, or lower the pool's replicated.size to their number.",
  };
}

/**
 * Parses the size of a problem. Rook publishes Ceph's counts only as a summary, such as `Degraded
 * data redundancy: 12/345 objects degraded (3.478%), 4 pgs degraded, 32 pgs undersized`. The
 * placement groups are added up, so that a recovery lowers the sum even if another pool is always
 * undersized. Both object numbers count replicas. Rook does not publish whether Ceph is recovering.
 * Any other summary begins with its count, such as `2/5 mons down` or `3 scrub errors`.
 *
 * @see https://github.com/rook/rook/blob/master/pkg/operator/ceph/cluster/cephstatus.go
 */
function sizeOf(
  summary: string,
): Pick<StorageProblem, "count" | "remaining" | "total" | "mayBeRecovering"> {
  const groups = [...summary.matchAll(/(\d+) pgs? /g)].reduce((sum, [, n]) => sum + Number(n), 0);
  const [, objects, total] = /(\d+)(?:\/(\d+))? objects degraded/.exec(summary) ?? [];
  const leading = objects ? 0 : Number.parseInt(summary, 10);
  return {
    count: groups || leading || undefined,
    remaining: objects ? Number(objects) : undefined,
    total: total ? Number(total) : undefined,
    // Degraded data may recover by itself, unless a placement group is undersized, which means that
    // Ceph has no OSD for the missing replica.
    mayBeRecovering: summary.includes("degraded") && !summary.includes("undersized"),
  };
}

/** The Ceph health checks under which an OSD may have the only copy of an object. */
const unreplicatedChecks = ["PG_AVAILABILITY", "OBJECT_UNFOUND", "POOL_NO_REDUNDANCY", "MGR_DOWN"];

/** Says why Ceph's status does not vouch for the copies that its pools ask for, if it does not. */
function findDoubt({ status }: CephCluster, outdatedAt: string | undefined): string | undefined {
  const { lastChecked = "", details = {} } = status?.ceph ?? {};
  if (lastChecked === outdatedAt) return "whose status Rook has not refreshed since the drain";
  const check = unreplicatedChecks.find((each) => details[each]);
  return check && `which reports ${check}`;
}

/**
 * Finds the copies of an OSD's data in the pool that can least spare a host. Undefined if no known
 * pool uses the OSD, which may then hold a pool that was created without Rook.
 */
function findWeakestPool(
  osd: Pod,
  osds: readonly Pod[],
  pools: readonly Pool[],
  readyCopiesOf: DataSource["readyCopiesOf"],
) {
  const candidates = pools
    .filter((pool) => pool.namespace === osd.metadata.namespace && mayUse(pool, osd))
    .map((pool) => {
      const used = osds.filter((each) => mayUse(pool, each));
      // A host's copy of an object may be on any of its OSDs.
      const down = used.filter((each) => readyCopiesOf([each]).length === 0).map(nodeNameOfOsd);
      const copies = readyCopiesOf(used.filter((each) => !down.includes(nodeNameOfOsd(each))));
      const needed = hostsNeededBy(pool, used);
      const others = copies.length - Number(!down.includes(nodeNameOfOsd(osd)));
      return { pool, replication: { copies, needed }, spare: Math.max(-1, others - needed) };
    });
  return candidates.sort((a, b) => a.spare - b.spare)[0];
}

/** Implements `StorageSystem.readData`. */
async function readData({
  list,
  listPods,
  readyCopiesOf,
  csiVolumes,
  hostnameOf,
  outdatedStatuses,
}: DataSource): Promise<KnownData> {
  const [clusters, pods] = await Promise.all([
    list<CephCluster>("cephclusters"),
    listPods("app in (rook-ceph-mon,rook-ceph-osd)"),
  ]);
  const hasOsds = pods.some(({ metadata }) => metadata.labels?.app === "rook-ceph-osd");
  const pools = hasOsds && clusters.length > 0 ? await listPools(list, csiVolumes) : [];
  const directoryOf = ({ spec }: CephCluster) => spec.dataDirHostPath ?? "/var/lib/rook";

  const volumesOf = (cluster: CephCluster): Volume[] => {
    const { namespace, name } = cluster.metadata;
    const podsOf = (app: string) =>
      pods.filter(
        ({ metadata }) => metadata.namespace === namespace && metadata.labels?.app === app,
      );
    const [monitors, osds] = [podsOf("rook-ceph-mon"), podsOf("rook-ceph-osd")];
    const { details = {} } = cluster.status?.ceph ?? {};
    // Rook reports "error" if it cannot query Ceph, as when the monitors have no quorum.
    const answers = cluster.status?.ceph !== undefined && !details.error;
    const count = Math.max(cluster.spec.mon?.count ?? 0, monitors.length);
    const monitor: Volume = {
      name,
      path: pathOf(directoryOf(cluster), "mon-*"),
      description: `a monitor of the Ceph cluster ${namespace}/${name}`,
      // Without a majority of its monitors, Ceph stops.
      replication: {
        copies: answers ? readyCopiesOf(monitors) : [],
        needed: Math.floor(count / 2) + 1,
      },
    };
    const doubt = findDoubt(cluster, outdatedStatuses?.[qualifiedName(cluster)]);
    const isReplicated = answers && !doubt;
    return [
      monitor,
      ...osds.map((osd) => {
        const node = nodeNameOfOsd(osd);
        const weakest = findWeakestPool(osd, osds, pools, readyCopiesOf);
        const content =
          doubt ?? `with ${weakest?.pool.description ?? "no pool that Rook declares"}`;
        return {
          hostname: node && hostnameOf(node),
          name: `osd.${osd.metadata.labels?.["ceph-osd-id"]}`,
          description: `an OSD of the Ceph cluster ${namespace}/${name}, ${content}`,
          replication: (isReplicated && weakest?.replication) || { copies: [], needed: 1 },
        };
      }),
    ];
  };
  return {
    volumes: clusters.filter(({ spec }) => !spec.external?.enable).flatMap(volumesOf),
    // Logs, crash dumps and keyrings, which Rook writes again.
    disposable: clusters.flatMap((cluster) =>
      [cluster.metadata.namespace, "exporter"].map((name) => pathOf(directoryOf(cluster), name)),
    ),
  };
}
