import { type Release, releaseKeyOf } from "../../config/apps/types.ts";
import type { CheckName } from "../../config/checks.ts";
import type { Problem } from "../../util/config-error.ts";
import type { Source } from "./sources.ts";

/**
 * One result of the rebuild check. Only what is certain is an error, because operators also create
 * things at run time. `check/<check>/<subject>` overrides an error. A note is a task
 * that a healthy stack may have ahead of it.
 */
export type Finding = Pick<Problem, "path" | "detail"> &
  (
    | { readonly severity: "error"; readonly check: CheckName; readonly subject?: string }
    | { readonly severity: "warning" | "unchecked" | "note" }
  );

/** Creates a warning. */
export const warning = (path: string, detail: string): Finding => ({
  severity: "warning",
  path,
  detail,
});

/** Returns an error whose override is for one release. */
export function errorInRelease(
  check: CheckName,
  release: Pick<Release, "namespace" | "name">,
  problem: Problem,
): Finding {
  return { severity: "error", check, subject: releaseKeyOf(release), ...problem };
}

/** Qualifies a claim that something is missing, if some of the sources could not be read. */
export function unlessUnread(sources: readonly Source[]): string {
  const unread = new Set(sources.filter(({ state }) => state !== "known").map(({ name }) => name));
  if (unread.size === 0) return "";
  return `, unless it is in ${unread.size === 1 ? [...unread][0] : "what could not be read"}`;
}
