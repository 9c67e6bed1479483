/**
 * KubePrism's readiness check, which asks each API server for /readyz without credentials, and
 * sends nothing to one that refuses. talosctl turns it on from the contract v1.15.
 *
 * @see controllers/k8s/internal/kubeprism/readiness.go and control_plane_final.go in Talos v1.15.0
 */

import { valueAt } from "../util/values.ts";
import { listAt } from "./links.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/** Whether a node's KubePrism uses only the API servers that answer its readiness check. */
export const checksReadiness = (config: string) =>
  readSetting(documentsIn(config), "kubePrismReadinessCheck") === true;

/** Whether a control plane node's API server answers /readyz without credentials. */
export function answersReadinessCheck(config: string): boolean {
  const documents = documentsIn(config);
  // Without the API server's document, Talos passes --anonymous-auth=false.
  if (!readSetting(documents, "apiServer", "document"))
    return String(readSetting(documents, "anonymousAccessFlag")) === "true";
  const anonymous = readSetting(documents, "anonymousAccess");
  if (anonymous === undefined) return true;
  const paths = listAt(anonymous, "conditions").map((each) => valueAt(each, "path"));
  return (
    valueAt(anonymous, "enabled") === true && (paths.length === 0 || paths.includes("/readyz"))
  );
}
