/** Adds to a node's health snapshot what its change means for its drivers and its extensions. */

import { mayAddDriver, removesDriver, type System } from "../../machine-config/drivers.ts";
import { extensionsIn } from "../../machine-config/extensions.ts";
import { effectiveChanges } from "../../machine-config/impact.ts";
import { isWithin } from "../../machine-config/lookup.ts";
import { replacedValuesOf } from "../halt/reverts.ts";
import type { Baseline } from "../model/baseline.ts";
import { configsOf } from "../model/change.ts";
import type { HealthSnapshot } from "../model/health-snapshot.ts";
import { imageIdOf } from "../model/node-state.ts";
import type { Attempt } from "./pending-change.ts";

/**
 * Marks the devices whose driver the change takes away, and whether verification has to watch the
 * node's extensions. The marks of an earlier change that is still unverified stay.
 *
 * @param baseline - The rollout so far, without this change.
 */
export function withExpectedHardware(
  { target: { node, observedNode }, change, before }: Attempt,
  baseline: Baseline | undefined,
): HealthSnapshot | undefined {
  if (!before) return undefined;
  const from = { schematic: observedNode.reportedSchematic ?? "", config: observedNode.active };
  const to = {
    schematic: change.type === "upgrade" ? node.schematic : from.schematic,
    config: configsOf(change).at(-1) ?? from.config,
  };

  const driverIs = mayAddDriver(from, to) ? ("replaced" as const) : ("removed" as const);
  const devices = before.hardware?.devices?.map((device) =>
    removesDriver(device.driver, from, to) ? { ...device, driverIs } : device,
  );
  const tried = baseline?.changes.flatMap(({ hostname, set }) =>
    hostname === node.hostname ? [] : set,
  );
  const isFirst = listNewValues(from, to, imageIdOf(node)).some((id) => !tried?.includes(id));
  return {
    ...before,
    hardware: before.hardware && { ...before.hardware, devices },
    ...(isFirst && { watchesExtensions: true }),
  };
}

/**
 * Lists what a change gives to the extensions, as the baseline records it: the image if it has a
 * new extension, and each new or edited document. A key that differs by node is new on each.
 */
function listNewValues(from: System, to: System, imageId: string): string[] {
  const running = extensionsIn(from.schematic);
  const addsExtension = extensionsIn(to.schematic).some((name) => !running.includes(name));
  const { set } = replacedValuesOf(from.config, to.config);
  const ofDocuments = effectiveChanges(from.config, to.config).flatMap(({ path, after }, index) => {
    const removesDocument = path.length === 1 && after === undefined;
    return isWithin(path, "extensionServices") && !removesDocument ? (set[index] ?? []) : [];
  });
  return addsExtension ? [imageId, ...ofDocuments] : ofDocuments;
}
