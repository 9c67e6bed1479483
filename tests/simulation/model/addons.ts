/** Software that phoebe does not know: a backup operator, and a storage driver. */
import { compileCheck, type HealthCheck } from "../../../lib/config/health-checks.ts";
import type { Cluster } from "./cluster.ts";
import type { Json } from "./machine-config.ts";
import { namesIn, type Process, type Run } from "./process.ts";

const apiVersion = "backup.example.com/v1";

/** Fails during the fault `backupRunning`, and while a node is drained, as Ceph's health does. */
export const backupCheck: HealthCheck = {
  apiVersion,
  kind: "Backup",
  expr: "!status.running && status.drainedNodes == 0",
};

// Load the CEL library now. Virtual time does not wait for an import during a run.
await compileCheck(backupCheck);

/** The objects of that software. */
export class Addons {
  /** The CSI driver that holds a volume with replicas on the workers, if any. */
  driver: string | undefined;
  /** When the fault `backupRunning` was injected. */
  backupSince = 0;
  /** When each process last read the backup's state. */
  readonly backupReadAt = new Map<Process, number>();
  readonly #cluster: Cluster;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Whether the driver has no replicas, or the user has a health check or an override for it. */
  isAnsweredFor(run: Run): boolean {
    const { driver = "" } = this;
    // The reboots of a restore wait for no health check.
    const checks = run.isRestore ? [] : (run.declared.cluster.healthChecks ?? []);
    return (
      driver === "nfs.csi.k8s.io" ||
      namesIn(run).includes(`check/unchecked-storage/${driver}`) ||
      checks.some((each) => each.description?.includes(driver))
    );
  }

  /** The driver's PersistentVolumes. */
  get volumes(): Json[] {
    const { driver } = this;
    return driver ? [{ metadata: { name: "addon" }, spec: { csi: { driver } }, status: {} }] : [];
  }

  /** Answers a request for the backup operator's API. Undefined for any other path. */
  read(process: Process, path: string): Json {
    const { faults, machines, nodes, scheduler } = this.#cluster;
    if (path === `/apis/${apiVersion}`)
      return { resources: [{ name: "backups", kind: "Backup", namespaced: true }] };
    if (path !== `/apis/${apiVersion}/backups`) return undefined;

    this.backupReadAt.set(process, scheduler.now);
    const drained = machines.filter(({ isDrained, hostname }) => isDrained && nodes.has(hostname));
    const status = { running: faults.has("backupRunning"), drainedNodes: drained.length };
    return { items: [{ metadata: { namespace: "media", name: "photos" }, status }] };
  }
}
