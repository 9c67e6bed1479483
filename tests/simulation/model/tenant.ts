/**
 * The objects of a tenant, who may create ordinary objects in the namespace `tenant` and nothing
 * else. No controller of the model acts on them: each is returned as the test wrote it.
 */
import type { Json } from "./machine-config.ts";

/** A tenant's objects, by their resource. */
export class Tenant {
  readonly pods: Json[] = [];
  readonly daemonSets: Json[] = [];
  readonly budgets: Json[] = [];

  /** Adds a pod that is not Ready. */
  addPod(metadata: Json, spec: Json = {}, status: Json = { phase: "Pending" }): void {
    this.pods.push({
      metadata: { ...metadata, namespace: "tenant" },
      spec: { containers: [], ...spec },
      status,
    });
  }

  /** Adds a DaemonSet for which Pod Security admits no pod. */
  addDaemonSet(name: string, podSpec: Json): void {
    this.daemonSets.push({
      metadata: { name, namespace: "tenant", uid: name },
      spec: { template: { spec: podSpec } },
      status: { desiredNumberScheduled: 1, numberReady: 0 },
    });
  }

  /** Adds a budget that allows no eviction. */
  addBudget(name: string, matchLabels: Json): void {
    this.budgets.push({
      metadata: { name, namespace: "tenant" },
      spec: { selector: { matchLabels } },
      status: { disruptionsAllowed: 0, currentHealthy: 1, desiredHealthy: 1 },
    });
  }

  /** The pods in a list across namespaces. A tenant chooses the labels, so any selector matches. */
  listPods(nodeName: string | undefined): Json[] {
    return this.pods.filter(({ spec }) => !nodeName || spec.nodeName === nodeName);
  }
}
