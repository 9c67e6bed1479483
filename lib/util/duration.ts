/** Durations as Kubernetes and Flux write them, such as `1h30m`, with `d` for days in addition. */

/** Matches a whole duration. */
export const durationPattern = /^(\d+(\.\d+)?(ms|[smhd]))+$/;

const secondsPerUnit: Record<string, number> = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86_400 };

/** Returns a duration in seconds, rounded up, or undefined if the text is not a duration. */
export function parseDuration(text: string): number | undefined {
  if (!durationPattern.test(text)) return undefined;
  const seconds = [...text.matchAll(/([\d.]+)([a-z]+)/g)].reduce(
    (sum, [, count, unit = ""]) => sum + Number(count) * (secondsPerUnit[unit] as number),
    0,
  );
  return Math.ceil(seconds);
}
