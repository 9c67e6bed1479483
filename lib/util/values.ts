/** Navigates and merges the values that YAML or JSON parses to. */

/** Whether a parsed value is a mapping rather than a list or a scalar. */
export function isMapping(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns all string values in a tree, depth first. */
export function stringsIn(value: unknown): string[] {
  if (typeof value === "string") return [value];
  return typeof value === "object" && value !== null ? Object.values(value).flatMap(stringsIn) : [];
}

/** Follows keys through nested mappings. Returns undefined if one is missing. */
export const valueAt = (value: unknown, ...path: string[]): unknown =>
  path.reduce(
    (inner, key) => (isMapping(inner) && Object.hasOwn(inner, key) ? inner[key] : undefined),
    value,
  );

/** Merges mappings recursively. Any other value in `overrides`, even a list, replaces the old. */
export function deepMerge(base: object, overrides: object): Record<string, unknown> {
  const merged = Object.entries(overrides).map(([key, value]) => {
    const previous = valueAt(base, key);
    return [key, isMapping(previous) && isMapping(value) ? deepMerge(previous, value) : value];
  });
  return { ...base, ...Object.fromEntries(merged) };
}

/** Sorts the keys of mappings recursively, as Go's encoders do. */
export function sortKeys(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sortKeys);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .sort()
      .map(([key, member]) => [key, sortKeys(member)]),
  );
}
