import {
  type ListResources,
  qualifiedName,
  type StorageObject,
  type StorageProblem,
  type StorageSystem,
} from "./system.ts";

interface CephCluster extends StorageObject {
  readonly spec: { readonly external?: { readonly enable?: boolean } };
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
/** Overrides how a drain waits for particular Ceph health checks. */
const waits: Readonly<Record<string, Partial<StorageProblem>>> = {
  // Rook replaces a lost monitor after ten minutes.
  MON_DOWN: { delaySeconds: 900 },
  // A crashed module of the manager, such as devicehealth, is an error that affects no data.
  MGR_MODULE_ERROR: { waitPolicy: "no-wait" },
};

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
  // The daemons, such as `rook-ceph-osd`, and not the CSI driver.
  pdbSelectorSubstring: "rook-ceph-",
  healthFrom: "cephclusters",
  pdbNamespacesFrom: "cephclusters",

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
    return pods.filter(({ metadata }) => metadata.labels?.app === app).map((pod) => ({ pod }));
  },
};

async function listLocalClusters(list: ListResources): Promise<CephCluster[]> {
  return (await list<CephCluster>("cephclusters")).filter(({ spec }) => !spec.external?.enable);
}

/**
 * Names the parts of a Ceph cluster whose problems this status may hide. If Rook cannot query Ceph,
 * its error replaces all checks. While an OSD is down, `findProblems` reports PG_DEGRADED under the
 * name OSD_DOWN.
 */
function findUnknown(cluster: CephCluster): string[] {
  const { lastChecked, details = {} } = cluster.status?.ceph ?? {};
  if (!lastChecked || details.error) return [qualifiedName(cluster)];
  return details.OSD_DOWN && details.PG_DEGRADED ? [`${qualifiedName(cluster)}/PG_DEGRADED`] : [];
}

function findProblems(cluster: CephCluster, now: number): StorageProblem[] {
  const { health, lastChecked, details = {} } = cluster.status?.ceph ?? {};
  const part = qualifiedName(cluster);
  const common = { type: "CephCheckPassed", part, waitPolicy: "until-stalled" } as const;
  const stale = { ...common, type: "StatusCurrent", status: "Unknown", reason: "Stale" } as const;
  if (!lastChecked) return [{ ...stale, message: "Rook has not checked it since it was created" }];

  const problems = Object.entries(details)
    .filter(([check, { severity }]) => blockingChecks.includes(check) || severity === "HEALTH_ERR")
    .map(
      ([check, { message }]): StorageProblem => ({
        ...common,
        // While an OSD is down, report degraded data under another name, so that it is not mistaken
        // for a pool that is permanently degraded.
        part: `${part}/${check === "PG_DEGRADED" && details.OSD_DOWN ? "OSD_DOWN" : check}`,
        reason: check,
        message,
        ...sizeOf(message),
        ...waits[check],
      }),
    );
  if (health === "HEALTH_ERR" && problems.length === 0)
    problems.push({ ...common, reason: "HEALTH_ERR", message: "its health is HEALTH_ERR" });
  // An old status only causes a warning, because its age depends on two computers' clocks. The
  // storage check before a drain separately waits until the status changes.
  if (now - Date.parse(lastChecked) / 1000 > staleAfterSeconds) {
    const message = `Rook has not checked it since ${lastChecked}, or this computer's clock is ahead`;
    problems.push({ ...stale, message, waitPolicy: "no-wait" });
  }
  return problems;
}

/**
 * Parses the size of a problem. Rook publishes Ceph's counts only as a summary, such as `Degraded
 * data redundancy: 12/345 objects degraded (3.478%), 4 pgs degraded, 32 pgs undersized`. The
 * placement groups are added up, so that a recovery lowers the sum even if another pool is always
 * undersized. Both object numbers count replicas. Rook does not publish whether Ceph is recovering.
 *
 * @see https://github.com/rook/rook/blob/master/pkg/operator/ceph/cluster/cephstatus.go
 */
function sizeOf(
  summary: string,
): Pick<StorageProblem, "count" | "remaining" | "total" | "mayBeRecovering"> {
  const groups = [...summary.matchAll(/(\d+) pgs? /g)].reduce((sum, [, n]) => sum + Number(n), 0);
  const [, objects, total] = /(\d+)(?:\/(\d+))? objects degraded/.exec(summary) ?? [];
  return {
    count: groups || undefined,
    remaining: objects ? Number(objects) : undefined,
    total: total ? Number(total) : undefined,
    // Degraded data may recover by itself, unless a placement group is undersized, which means that
    // Ceph has no OSD for the missing replica.
    mayBeRecovering: summary.includes("degraded") && !summary.includes("undersized"),
  };
}
