/** Turns stops into a list, followed by the names that allow them. */

import { allowSetting, isName, lastingAdvice, mayLast } from "../../config/allow.ts";
import { truncate } from "../../util/redact.ts";
import type { Stop } from "../model/plan.ts";

/** Lists stops, each once. */
export const listStops = (stops: readonly Pick<Stop, "message">[]) =>
  [...new Set(stops.map(({ message }) => message))].map(
    (message) => `- ${truncate(message, 500).replace(/\.?$/, ".")}`,
  );

/**
 * Says how to allow these stops: the lasting facts first, and last those that risk data.
 *
 * @param current - The names in `PHOEBE_ALLOW`.
 */
export function adviseAllowing(
  stops: readonly Pick<Stop, "name" | "isStorage" | "waitSeconds">[],
  current: readonly string[],
): string[] {
  const names = stops.flatMap(({ name }) => (name && isName(name) ? name : []));
  const [lasting, risky] = [names.filter(mayLast), names.filter((name) => !mayLast(name))];
  const effects = [
    names.some((name) => /^(budget|pod)\//.test(name)) && "delete those pods",
    stops.some(({ isStorage }) => isStorage) && "reboot with fewer copies of that data",
  ].filter(Boolean);
  const lead = `To ${effects.join(" and ") || "go on"} anyway`;
  // A name in the stack file outlives a fault that passes, and would then hide the next one.
  const mayPass = stops.some(({ name = "", waitSeconds }) => waitSeconds && mayLast(name));
  const condition = mayPass ? ", and only if it is always like this" : "";
  return [
    ...(lasting.length > 0 ? [lastingAdvice(lead + condition, lasting)] : []),
    ...(risky.length > 0
      ? [`To go on anyway, which can lose data, set ${allowSetting(risky, current)}`]
      : []),
  ];
}

/** A preview's warning. One reading cannot show progress, so what may be recovering gets no name. */
export function describeStops(stops: readonly Stop[]): string[] {
  if (stops.length === 0) return [];
  const lasting = stops.filter(
    ({ name = "", mayBeRecovering }) => mayLast(name) && !mayBeRecovering,
  );
  return [
    [
      "pulumi up changes no healthy node until this has cleared:",
      ...listStops(stops),
      ...adviseAllowing(lasting, []),
    ].join("\n"),
  ];
}
