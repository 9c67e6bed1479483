/**
 * Tells meaningful empty values in a machine config from artifacts of its encoding.
 *
 * Talos versions disagree on which unset fields of the v1alpha1 document they write out, such as
 * `certSANs: []` or `registries: {}`. That document gains no new fields, so its meaningful empty
 * values can be listed. All other documents are compared as they are written.
 *
 * @see https://github.com/siderolabs/talos/blob/v1.14.1/pkg/machinery/config/types/v1alpha1
 */

import { matchesAny } from "../util/strings.ts";
import { isMapping } from "../util/yaml.ts";

/** Maps and embedded objects, whose content Talos passes on verbatim. */
const freeFormFields = [
  /^machine\.(nodeLabels|nodeAnnotations|nodeTaints|sysctls|sysfs|pods|baseRuntimeSpecOverrides)$/,
  /^machine\.kubelet\.(extraConfig|credentialProviderConfig)$/,
  /^machine\.seccompProfiles\.value$/,
  /^cluster\.apiServer\.(auditPolicy|admissionControl\.configuration)$/,
  /^cluster\.apiServer\.authorizationConfig\.webhook$/,
  /^cluster\.scheduler\.config$/,
  /\.(env|extraArgs|extraTags|extraManifestHeaders)$/,
];

/** Sections that have an effect by being present. */
const markerFields = [
  /^machine\.systemDiskEncryption\.\w+\.keys\./,
  /^machine\.network\.interfaces\.(bond|bridge|wireguard|deviceSelector)$/,
  /^machine\.install\.diskSelector$/,
  /^machine\.registries\.mirrors\./,
];

/** Returns the v1alpha1 document without the empty values that Talos treats as unset. */
export function withoutUnsetFields(value: unknown, path = ""): unknown {
  if (value === null || value === "") return undefined;
  if (typeof value !== "object") return value;
  if (matchesAny(freeFormFields, path)) return Object.keys(value).length > 0 ? value : undefined;

  if (Array.isArray(value)) {
    const items = value.map((item) =>
      isMapping(item) ? (withoutUnsetFields(item, path) ?? {}) : item,
    );
    return items.length > 0 ? items : undefined;
  }

  const fields = Object.entries(value)
    .map(([key, field]) => [key, withoutUnsetFields(field, path ? `${path}.${key}` : key)])
    .filter(([, field]) => field !== undefined);
  const isSet = fields.length > 0 || matchesAny(markerFields, path);
  return isSet ? Object.fromEntries(fields) : undefined;
}
