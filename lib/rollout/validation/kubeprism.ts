/** Keeps KubePrism's readiness check from meeting API servers that all refuse it. */

import { answersReadinessCheck, checksReadiness } from "../../machine-config/kubeprism.ts";
import { pathOf } from "../../machine-config/lookup.ts";
import { type Declared, isControlPlane } from "../model/declared.ts";
import { aboutNodes, type Finding, refusal } from "../model/finding.ts";
import type { Observed } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";
import { configsOf } from "./config-edit.ts";

/** Refuses a run that would cut nodes off from the Kubernetes API, if only until their own turn. */
export function checkKubePrismReadiness({ nodes }: Declared, observed: Observed): Finding[] {
  const all = nodes
    .map((node) => configsOf(node, observed))
    // A member that does not answer is assumed to have its declared config.
    .map((each) => ({ ...each, before: each.isMember ? (each.active ?? each.config) : undefined }));
  const controlPlane = all.filter(({ node }) => isControlPlane(node));
  if (controlPlane.some(({ config }) => answersReadinessCheck(config))) return [];

  const wasAnswered = controlPlane.some(({ before }) => before && answersReadinessCheck(before));
  const cutOff = all.filter(({ node, before, config }) => {
    const didCheck = before !== undefined && checksReadiness(before);
    if (checksReadiness(config)) return wasAnswered || !didCheck;
    // The workers get their configs after the control plane.
    return didCheck && wasAnswered && !isControlPlane(node);
  });
  if (cutOff.length === 0) return [];
  const setting = pathOf("kubePrismReadinessCheck", "document");
  const finding = refusal(
    "kubeprism-readiness",
    `${setting} needs anonymous access to /readyz, which no API server would allow`,
    edit(
      wasAnswered
        ? `First set ${setting} to false on all nodes, in a separate run.`
        : `Set ${setting} to false on all nodes.`,
    ),
    edit(
      `Configure the API server with ${pathOf("apiServer", "document")}, and keep /readyz in ` +
        `${pathOf("anonymousAccess", "document")}.`,
    ),
  );
  return [
    aboutNodes(
      cutOff.map(({ node }) => node.hostname),
      finding,
    ),
  ];
}
