/** Warns of a signature policy that keeps the test pods from starting. */

import { isAllowed } from "../../config/overrides.ts";
import { findRejectingRule } from "../../machine-config/image-verification.ts";
import { hostnamesOf } from "../model/declared.ts";
import { aboutNodes, type Finding, warning } from "../model/finding.ts";
import { busyBoxImage, busyBoxRule } from "../model/test-image.ts";
import { edit } from "../stop/remedy.ts";
import type { Changes } from "./changes.ts";
import { allowedNamesOf, type PlanSources } from "./sources.ts";

/** Only warns, because a node may already have the image, and a mirror may have signed it. */
export function warnOfSignaturePolicy(sources: PlanSources, changes: Changes): Finding[] {
  const hasWork = changes.actions.length > 0 || changes.needsComparison;
  if (!hasWork || isAllowed(allowedNamesOf(sources), "untested/no-image")) return [];
  const nodes = changes.unpaused.map(({ node }) => node);
  const byRule = Map.groupBy(nodes, (node) => findRejectingRule(node.machineConfig, busyBoxImage));
  return [...byRule].flatMap(([pattern, rejecting]) => {
    if (pattern === undefined) return [];
    const message =
      `the rule for ${pattern} in ImageVerificationConfig rejects the unsigned image of phoebe's ` +
      `test pods, ${busyBoxImage}, and a run stops if it cannot test its changes`;
    // Talos appends the rules of a later patch, so they would never match.
    const fix = edit(`Add this rule above that one, in the same patch: ${busyBoxRule}`);
    return aboutNodes(hostnamesOf(rejecting), warning(message, fix));
  });
}
