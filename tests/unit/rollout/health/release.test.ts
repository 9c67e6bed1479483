import { expect, test } from "vitest";
import { judgeWorkload } from "../../../../lib/rollout/health/release.ts";
import { emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { podOf, up } from "./apps.ts";
import { now } from "./conditions.ts";

// Until the controller has seen a new template, the old pods look up to date.
test.each([
  [2, "True"],
  [1, "False"],
  [undefined, "False"],
])(
  "generation 2, with Ready pods and the observed generation %s, is rolled out: %s",
  (observedGeneration, status) => {
    const object = {
      metadata: { name: "web", namespace: "apps", uid: "web", generation: 2 },
      spec: { replicas: 1, template: {} },
      status: { observedGeneration },
    };
    const workload = {
      kind: "Deployment",
      object,
      pods: [podOf("Deployment", "web", 0, up)],
      outdated: [],
    };
    const scope = { peers: [], kubeNodes: [], baseline: emptyBaseline(now), now };
    expect(judgeWorkload(workload, scope)).toMatchObject({
      condition: { status },
      isUpdating: status === "False",
    });
  },
);
