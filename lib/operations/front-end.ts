/**
 * What the Pulumi program hands to its front end, which is `phoebe up` or `phoebe preview`. The
 * files are kept beside the preview's file, and are named after the front end's process.
 */

import { existsSync, readFileSync, rmSync } from "node:fs";
import type { ProcessInfo } from "../clients/pulumi-process.ts";
import type { Blocked } from "../rollout/model/plan.ts";
import { writeAtomically } from "../util/files.ts";
import { makePreviewFolder, previewFileOf } from "./preview-file.ts";

/** The plan of a preview, without secrets. */
export interface ShownPlan {
  /** The plan's text in `screenStyle`, without its warnings. Empty if there is nothing to say. */
  readonly text: string;
  /** The first lines of that text, which are repeated after a long plan. */
  readonly verdict: readonly string[];
  /** The releases that the text lists, as `<namespace>/<release>`. */
  readonly releases: readonly string[];
  /** False if no node answered, so that a plan without changes proves nothing. */
  readonly hasReadCluster: boolean;
  /** How much of the plan is blocked, and the text that says why, in `screenStyle`. */
  readonly blocked?: { readonly extent: Blocked; readonly text: string };
}

const planFileOf = (root: string, frontEnd: ProcessInfo) => `${previewFileOf(root, frontEnd)}.plan`;

/** Returns the path at which a front end finds the journal of its update. */
export const journalFileOf = (root: string, frontEnd: ProcessInfo) =>
  `${previewFileOf(root, frontEnd)}.journal`;

/** Leaves a preview's plan for the front end. */
export function writeShownPlan(root: string, frontEnd: ProcessInfo, plan: ShownPlan): void {
  makePreviewFolder(root);
  writeAtomically(planFileOf(root, frontEnd), JSON.stringify(plan), 0o600);
}

/** Reads the plan that a preview has left. Undefined if the program has made no plan. */
export function readShownPlan(root: string, frontEnd: ProcessInfo): ShownPlan | undefined {
  const path = planFileOf(root, frontEnd);
  return existsSync(path) ? JSON.parse(readFileSync(path, "utf8")) : undefined;
}

/** Deletes a front end's files. If the front end is killed, the next run deletes them. */
export function removeFilesOf(root: string, frontEnd: ProcessInfo): void {
  const paths = [previewFileOf, planFileOf, journalFileOf].map((locate) => locate(root, frontEnd));
  for (const path of paths.filter(existsSync)) rmSync(path, { force: true });
}
