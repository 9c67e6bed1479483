/**
 * Reads an API server's own metrics.
 *
 * @see https://prometheus.io/docs/instrumenting/exposition_formats/
 */

import type { KubernetesClient } from "./client.ts";

/** One time series. A label's value is as the server has escaped it. */
export interface Sample {
  readonly name: string;
  readonly labels: Readonly<Record<string, string | undefined>>;
  readonly value: number;
}

/**
 * Returns the series of the named metrics that have labels.
 *
 * @throws {ClientError} If the request fails.
 */
export async function readMetrics(
  api: KubernetesClient,
  names: readonly string[],
): Promise<Sample[]> {
  // The answer has several megabytes.
  const options = { accept: "text/plain", verbatim: true, timeout: 60_000 };
  const text = await api.request<string>("/metrics", options);
  const series = new RegExp(`^(${names.join("|")})\\{(.*)\\} (\\S+)`, "gm");
  return [...text.matchAll(series)].map(([, name = "", labels = "", value]) => ({
    name,
    labels: Object.fromEntries(
      labels.matchAll(/(\w+)="((?:\\.|[^"\\])*)"/g).map((match) => match.slice(1)),
    ),
    value: Number(value),
  }));
}
