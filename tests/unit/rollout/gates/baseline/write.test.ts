import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../../lib/clients/kubernetes/client.ts";
import { writeBaseline } from "../../../../../lib/rollout/gates/baseline/write.ts";
import { afterFailures } from "../../../../../lib/rollout/halt/open-tests.ts";
import { findRegressions } from "../../../../../lib/rollout/halt/regressions.ts";
import { baselineFor } from "../../../../../lib/rollout/halt/take-baseline.ts";
import { severitiesOf } from "../../../../../lib/rollout/health/faults.ts";
import { down, objectsOf, type PodState, up } from "../../health/apps.ts";
import { healthOf } from "../../health/conditions.ts";

test("the baseline of 5,000 workloads fits a ConfigMap, even if all of them regress", async () => {
  const appsWith = (pod: PodState) =>
    objectsOf(
      Array.from({ length: 5000 }, (_, index) => ({
        name: `${"a".repeat(50)}-${index}`,
        pods: [pod],
      })),
    );
  const baseline = baselineFor(undefined, healthOf({ workloads: appsWith(up) }));
  const found = findRegressions(baseline, healthOf({ workloads: appsWith(down) }));
  const regressions = severitiesOf(found);
  expect(Object.keys(regressions)).toHaveLength(5000);

  let size = 0;
  const request = async (_: string, options: { body?: unknown }) => {
    size = JSON.stringify(options.body).length;
  };
  const worst = {
    ...afterFailures(baseline, found),
    atRunStart: ["a", "b"].map((runId) => ({ runId, regressions })),
  };
  await writeBaseline({ request } as KubernetesClient, undefined, worst);
  expect(size).toBeGreaterThan(100_000);
  expect(size).toBeLessThan(2 ** 20);
});
