/**
 * Tells meaningful empty values in a machine config from artifacts of its encoding.
 *
 * Talos versions disagree on which unset fields of the v1alpha1 document they write out, such as
 * `certSANs: []` or `registries: {}`. That document gains no new fields, so its meaningful empty
 * values are in `settings.ts`. All other documents are compared as they are written.
 *
 * @see https://github.com/siderolabs/talos/blob/v1.14.1/pkg/machinery/config/types/v1alpha1
 */

import { isMapping } from "../util/values.ts";
import { factAbout, isStatedAt, type KeyPath } from "./lookup.ts";
import { anywhere } from "./settings.ts";

const isFreeForm = (path: KeyPath) =>
  factAbout(path, "freeForm") || anywhere.freeForm.test(path.join("."));

/** Returns the v1alpha1 document without the empty values that Talos treats as unset. */
export function withoutUnsetFields(value: unknown, path: KeyPath = []): unknown {
  if (value === null || value === "") return undefined;
  if (typeof value !== "object") return value;
  if (isFreeForm(path)) return Object.keys(value).length > 0 ? value : undefined;

  if (Array.isArray(value)) {
    const items = value.map((item) =>
      isMapping(item) ? (withoutUnsetFields(item, path) ?? {}) : item,
    );
    return items.length > 0 ? items : undefined;
  }

  const fields = Object.entries(value)
    .map(([key, field]) => [key, withoutUnsetFields(field, [...path, key])])
    .filter(([, field]) => field !== undefined);
  const isSet = fields.length > 0 || isStatedAt(path, "countsIfEmpty");
  return isSet ? Object.fromEntries(fields) : undefined;
}
