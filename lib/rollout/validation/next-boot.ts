/**
 * Decides whether a node's next boot is known to hang. A node can work for months with a fault that
 * only a boot depends on, so here a fault counts although it is older than the run.
 *
 * The plan asks with the faults that it has observed, and each change asks again with fresh probes
 * before it reboots its node (actions/check-boot.ts).
 */

import { editsTime } from "../../machine-config/boot-settings.ts";
import { withImageSettings } from "../../machine-config/extensions.ts";
import { overlaps } from "../../machine-config/lookup.ts";
import { beginsToWaitForTime, waitsForTime } from "../../machine-config/next-boot.ts";
import { changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { editsPulls } from "../../machine-config/registry-edits.ts";
import { usesImageCache } from "../../machine-config/volume-layout.ts";
import { usesDefaultEtcd } from "../../machine-config/way-back.ts";
import { adviseOnExtensions } from "../health/extension-advice.ts";
import { quoteFault } from "../health/facts.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import {
  type Condition,
  type ConditionType,
  isWaitingExtension,
  type ProbeType,
} from "../model/conditions.ts";
import { isControlPlane, type NodeRef, type NodeSpec } from "../model/declared.ts";
import { type Finding, refusal } from "../model/finding.ts";
import { missingDocumentConditions } from "../observe/extensions.ts";
import { type ConfiguredNode, isObservedBroken } from "../observe/observe.ts";
import { edit, type Remedy, repair } from "../stop/remedy.ts";

/** A node as it runs now, and what it would boot. */
export interface NextBoot {
  readonly node: NodeRef;
  readonly machine: ConfiguredNode;
  readonly image: Pick<NodeSpec, "talosVersion" | "schematicId">;
  readonly config: string;
  /** The probes that have passed earlier in the rollout, and so have to pass after the boot. */
  readonly required?: readonly ConditionType[];
}

/** What the failure of a probe means for a boot. */
interface BootProbe {
  /** Whether the boot needs what the probe tests, and brings nothing that may cure its failure. */
  readonly applies: (boot: NextBoot) => boolean;
  /** Matches the errors that outlast a boot. By default, every error does. */
  readonly lasts?: RegExp;
  readonly consequence: string;
  readonly remedies: readonly Remedy[];
  /** Lets the node boot although the probe keeps failing. That is no way out if it is required. */
  readonly workaround?: Remedy;
  /** Whether the boot may work after all, so that the probe's override lets the node reboot. */
  readonly mayBeAllowed: boolean;
}

const applyAloneFirst = edit(
  "If your edit fixes that, apply it alone first, without changing the versions or the schematic.",
);

/** The probes that a boot depends on. No boot waits for the pod network, its DNS or the endpoint. */
const bootProbes: Partial<Record<ProbeType, BootProbe>> = {
  TimeServerAnswers: {
    applies: ({ machine, config }) =>
      waitsForTime(documentsIn(config)) && !editsTime(machine.active, config),
    consequence: "Talos starts neither the kubelet nor etcd without the time",
    remedies: [
      repair("Bring the time server back."),
      edit("If it is gone, list another in a TimeSyncConfig. That edit can be in the same run."),
    ],
    workaround: edit("To let the nodes boot without the time, set that document's bootTimeout."),
    mayBeAllowed: false,
  },
  ImagePulls: {
    applies: ({ node, machine, image, config }) =>
      isControlPlane(node) &&
      image.talosVersion !== machine.talosVersion &&
      usesDefaultEtcd(config) &&
      !usesImageCache(documentsIn(config)) &&
      !editsPulls(machine.active, config),
    // A registry that answers may only lack the test image, or have a short outage.
    lasts: /lookup |dial tcp|proxyconnect|does not answer/,
    consequence:
      "Most versions of Talos pull another image of etcd as they boot, and etcd stays down until " +
      "that works",
    remedies: [repair("Let the node reach registry.k8s.io, or its mirror."), applyAloneFirst],
    mayBeAllowed: true,
  },
  PodStarts: {
    applies: ({ machine, image, config }) =>
      image.schematicId === machine.schematicId && !editsRuntime(machine.active, config),
    // A reboot cures many other errors, such as those of a runtime that hangs.
    lasts: /OCI runtime create failed.*(no such file|executable file not found)|no runtime for/,
    consequence: "None of its pods would start again",
    remedies: [edit("Correct the settings of the container runtime."), applyAloneFirst],
    mayBeAllowed: true,
  },
};

const editsRuntime = (before: string, after: string) =>
  changesBetween(before, after).some(({ path }) =>
    (["runtimeCustomizations", "runtimeSpec", "files"] as const).some((name) =>
      overlaps(path, name),
    ),
  );

/** Lists the probes whose failure would hold this boot back. */
export const probesForBoot = (boot: NextBoot): ProbeType[] =>
  (Object.keys(bootProbes) as ProbeType[]).filter((type) => bootProbes[type]?.applies(boot));

/**
 * Returns a refusal for each of a node's faults that its next boot would not get past.
 *
 * @param allow - All overrides of the run.
 * @param allowedForRun - The entries of `PHOEBE_ALLOW`, which a suggested command repeats.
 */
export function judgeBoot(
  boot: NextBoot,
  faults: readonly Condition[],
  allow: readonly string[],
  allowedForRun: readonly string[] = [],
): Finding[] {
  const { machine, image, config } = boot;
  const unallowed = withoutAllowed(faults, allow);
  const quote = (fault: Condition) => quoteFault(fault, [machine.active]);
  const ofProbes = faults.flatMap((fault) => {
    const probe = bootProbes[fault.type as ProbeType];
    if (fault.status !== "False" || !probe?.applies(boot)) return [];
    if (probe.lasts?.test(fault.error ?? "") === false) return [];
    if (probe.mayBeAllowed && !unallowed.includes(fault)) return [];
    const overrides = probe.mayBeAllowed ? allowFaults([fault], allowedForRun) : [];
    const message = `${quote(fault)}. ${probe.consequence}`;
    const workaround = boot.required?.includes(fault.type) ? [] : (probe.workaround ?? []);
    return refusal("unfinished-boot", message, ...probe.remedies.concat(workaround, overrides));
  });

  // Talos would also take an upgrade back, because the boot would not end.
  const waiting = unallowed.filter(isWaitingExtension);
  const mayEndWait =
    image.schematicId !== machine.schematicId ||
    withImageSettings(machine.active, config) !== machine.active;
  if (!waiting[0] || mayEndWait) return ofProbes;
  const message = `its next boot would not end: ${quote(waiting[0])}`;
  return [...ofProbes, refusal("unfinished-boot", message, ...adviseOnExtensions(waiting))];
}

/** Refuses to plan a reboot into a boot that would hang with the declared image and config. */
export function checkBootEnds(
  node: NodeSpec,
  machine: ConfiguredNode,
  allow: readonly string[],
): Finding[] {
  const { conditions = [], timeFault = [] } = machine.details ?? {};
  const boot = { node, machine, image: node, config: node.machineConfig };
  return judgeBoot(boot, conditions.concat(timeFault), allow);
}

/** Refuses an edit after which any boot, as after a power cut, would wait for a silent server. */
export function checkTimeBeforeWaiting(node: NodeSpec, machine: ConfiguredNode): Finding[] {
  const { active, details } = machine;
  const fault = details?.timeFault;
  if (!fault || !beginsToWaitForTime(documentsIn(active), documentsIn(node.machineConfig)))
    return [];
  const message = `${quoteFault(fault, [active])}. With your edit, its next boot would wait for that server`;
  const fix = edit("Bring the time server back first, list another, or set a bootTimeout.");
  return [refusal("unfinished-boot", message, fix)];
}

/**
 * Like `checkBootEnds`, for a reboot that the user asks for. That reboot may be meant as a cure, so of
 * the extensions that wait, only those count that lack their document on a working node.
 */
export function checkPlainReboot(
  node: NodeSpec,
  machine: ConfiguredNode,
  allow: readonly string[],
): Finding[] {
  const { active, details } = machine;
  const conditions = isObservedBroken(machine) ? [] : (details?.conditions ?? []);
  const lasting = conditions.flatMap((each) =>
    missingDocumentConditions(node, [each], active).map(({ message }) => ({
      ...each,
      message,
      error: undefined,
    })),
  );
  return judgeBoot({ node, machine, image: machine, config: active }, lasting, allow);
}
