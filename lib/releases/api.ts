/** Kubernetes API helpers for installing Helm releases and manifests. */

import type { hasCrdFiles, renderChart } from "../clients/helm/charts.ts";
import type { Helm, HelmInstall } from "../clients/helm/install.ts";
import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { ChartRef } from "../config/apps/types.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import { type WaitContext, waitFor } from "../rollout/model/wait.ts";
import { ApiError, failedAs, UserError } from "../util/errors.ts";

/** Read-only access to the Kubernetes API. */
export type ApiReader = Pick<KubernetesClient, "get" | "find">;

/** Read and write access to the Kubernetes API. */
export type AppsApi = Pick<KubernetesClient, "get" | "find" | "request">;

/** An API client, and the clock and logger for waiting on it. */
export interface ApiContext extends WaitContext {
  readonly api: AppsApi;
}

/** Returns the HTTP status of a failed request, or undefined if there was no answer. */
export const statusOf = (error: unknown) => (error instanceof ApiError ? error.status : undefined);

/** The field manager of the objects that Pulumi keeps up to date. */
export const appFieldManager = "pulumi-phoebe";

/**
 * Retries while the API server, a webhook or a CRD is not ready. A rejection fails at once.
 *
 * @param what - Completes "waiting for …".
 */
export function waitForApi<T>(context: WaitContext, what: string, action: () => Promise<T>) {
  const failIfRejected = (error: Error): never => {
    if (!failedAs(error, "rejected") || statusOf(error) === 404) throw error;
    throw new UserError(`The request for ${what} was rejected: ${error.message}`);
  };
  return waitFor(context, what, () => action().catch(failIfRejected), { code: "api-unavailable" });
}

/** The clients for installing Helm releases and manifests. */
export interface AppsContext extends ApiContext, Pick<ReadContext, "clusterClock"> {
  readonly helm: {
    install(release: HelmInstall): Promise<void>;
    upgrade(release: HelmInstall): Promise<void>;
    rollBack(release: Pick<HelmInstall, "namespace" | "name">, revision: number): Promise<void>;
    readonly dryRun: Helm["dryRun"];
    readonly renderChart: typeof renderChart;
    readonly hasCrdFiles: typeof hasCrdFiles;
  };
  /** Downloads a chart unless it is cached, and returns the path of its archive. */
  fetchChart(chart: ChartRef): Promise<string>;
}

/** A Helm release that is installed once and left to Flux (`lifecycle: bootstrap` or `crds`). */
export interface BootstrapRelease extends Omit<HelmInstall, "labels" | "chart"> {
  /** It is downloaded only if something has to be installed. */
  readonly chart: ChartRef;
  /** Whether it provides the pod network. */
  readonly cni?: boolean;
  /** Where Flux looks for the release's history, if the user's files say so. */
  readonly storageNamespace?: string;
}
