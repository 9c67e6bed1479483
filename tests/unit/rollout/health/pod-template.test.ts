/** An upgrade to Kubernetes 1.34, which drops `creationTimestamp: null`, edits no workload. */
import { describe, expect, test } from "vitest";
import { describeBeforeChange, isUndone } from "../../../../lib/rollout/health/release.ts";
import {
  digestOf,
  hasRevision,
  type Workload,
  workloadsIn,
} from "../../../../lib/rollout/health/workloads.ts";
import { objectsOf } from "./apps.ts";
import { now } from "./conditions.ts";

const versions = ["1.33", "1.34"];

/** A Deployment as this version of Kubernetes sends it. */
function sentBy(version: string, app = "web") {
  const timestamp = version === "1.33" ? { creationTimestamp: null } : {};
  const volumeClaimTemplate = { metadata: { ...timestamp }, spec: {} };
  const template = {
    metadata: { name: "web", ...timestamp, labels: { app } },
    spec: { volumes: [{ name: "scratch", ephemeral: { volumeClaimTemplate } }] },
  };
  const metadata = { name: "web", namespace: "apps", uid: "1" };
  return {
    kind: "Deployment" as const,
    object: { metadata, spec: { template } },
    pods: [],
    outdated: [],
  };
}

function workloadOf(sent: ReturnType<typeof sentBy>): Workload {
  const objects = { ...objectsOf([]), controllers: [sent] };
  return workloadsIn(objects, { compared: [], changed: [], now })[0] as Workload;
}

describe.each(versions.flatMap((before) => versions.map((after) => [before, after])))(
  "what was stored on Kubernetes %s matches only the same template on %s",
  (before, after) => {
    const { template } = sentBy(before).object.spec;
    const [same, edited] = [sentBy(after), sentBy(after, "other")];

    test.each([
      ["0.9.0", digestOf(["1", template.metadata, {}, template.spec])],
      ["this version", workloadOf(sentBy(before)).revision],
    ])("a revision from %s", (_, stored) => {
      expect(hasRevision(workloadOf(same), stored)).toBe(true);
      expect(hasRevision(workloadOf(edited), stored)).toBe(false);
    });

    test.each([
      ["0.9.0", { name: "apps/web", templates: [digestOf(["1", template])] }],
      ["this version", describeBeforeChange("apps/web", [sentBy(before)], { kubeNodes: [], now })],
    ])("a release's templates from %s", (_, stored) => {
      expect(isUndone(stored, [same])).toBe(true);
      expect(isUndone(stored, [edited])).toBe(false);
    });
  },
);
