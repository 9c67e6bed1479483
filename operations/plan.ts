import { bootstrapManifests, isManifestChange } from "../config/bootstrap-manifests.ts";
import {
  type Change,
  changesBetween,
  documentsIn,
  isForInstallation,
  needingReboot,
  placesOf,
} from "../config/machine-config.ts";
import { endpointIn, hasNewForm, unchangeable } from "../config/unchangeable.ts";
import { valueAt } from "../config/yaml.ts";
import { answers, silentEndpoint } from "./endpoint.ts";
import type { ReconfigureInput } from "./reconfigure.ts";
import type { ScriptInput } from "./run.ts";
import type { UpgradeKubernetesInput } from "./upgrade-kubernetes.ts";
import type { UpgradeTalosInput } from "./upgrade-talos.ts";
import type { WaitForNodesInput } from "./wait-for-nodes.ts";

/** A script that `pulumi up` will run, and what it was told when it last succeeded. */
export interface PlannedScript {
  readonly verb: string;
  readonly before: ScriptInput | undefined;
  readonly after: ScriptInput;
  /** Pulumi has no record of the node, and `before` is what it runs. */
  readonly isTakenOver?: boolean;
}

interface Line {
  readonly subject: string;
  readonly does: string;
  /** What else is so meanwhile. */
  readonly note?: string;
  /** A snapshot of etcd is taken before versions change. */
  readonly changesVersions?: true;
}

interface Known {
  /** The hostnames of nodes that are in the cluster. */
  readonly nodes: ReadonlySet<string>;
  readonly missingStorage: string;
  readonly newMachines: readonly string[];
  /** The machine configs without secrets, by hostname. */
  readonly configs: ReadonlyMap<string, string>;
}

/** What `pulumi up` will do to the cluster's nodes, in its order. It asks no node. */
export function planOf(
  scripts: readonly (PlannedScript | undefined)[],
  all: WaitForNodesInput,
  {
    nodes = new Set(),
    missingStorage = "",
    newMachines = [],
    configs = new Map(),
  }: Partial<Known> = {},
): string[] {
  const members = all.nodes.filter(({ role }) => role === "controlplane").length;
  const lines: Line[] = scripts
    .filter((script) => script !== undefined)
    .flatMap(({ verb, before, after }) => {
      if (verb === "upgrade-talos")
        return upgrade(
          before as UpgradeTalosInput | undefined,
          after as UpgradeTalosInput,
          members,
        );
      if (verb === "reconfigure") {
        const [old, wanted] = [before, after] as [ReconfigureInput | undefined, ReconfigureInput];
        return [
          ...(wanted.node.role === "worker" ? upgrade(old, wanted, members) : []),
          ...reconfiguration(old, wanted, members, { nodes, configs }),
        ];
      }
      if (verb === "upgrade-kubernetes")
        return kubernetes(
          before as UpgradeKubernetesInput | undefined,
          after as UpgradeKubernetesInput,
          scripts,
        );
      if (verb === "wait-for-nodes") return forgotten(before as WaitForNodesInput | undefined, all);
      return [];
    });
  for (const script of scripts) {
    const { hostname } = (script?.after as Partial<ReconfigureInput> | undefined)?.node ?? {};
    if (script?.isTakenOver && hostname && !lines.some(({ subject }) => subject === hostname))
      lines.push({ subject: hostname, does: "runs already, and is taken over as it is" });
  }
  // Such a config differs in nearly every key, of which none is a reason to reboot.
  const isRewritten = scripts.some((script) => {
    const [before, after] = [script?.before, script?.after] as (ReconfigureInput | undefined)[];
    return (
      script?.verb === "reconfigure" &&
      before &&
      after &&
      hasNewForm(before.machineConfig) !== hasNewForm(after.machineConfig)
    );
  });
  if (isRewritten)
    lines.push({
      subject:
        "talosContract has changed. It says with which Talos the cluster was made, and stays: see docs/runbook.md#upgrades",
      does: "",
    });
  const reboots = lines.some(({ does }) => does.endsWith(": reboots"));
  if (missingStorage && reboots && all.nodes.length > 1)
    lines.push({
      subject: `A node reboots only when the storage is whole. Now ${missingStorage}`,
      does: "",
    });
  const first = [
    ...(newMachines.length > 0
      ? [{ subject: `Made first: ${newMachines.join(", ")}`, does: "" }]
      : []),
    ...(lines.some(({ changesVersions }) => changesVersions)
      ? [{ subject: "etcd snapshot", does: "" }]
      : []),
  ];
  return inColumns([...first, ...lines]);
}

/**
 * What `pulumi up` would refuse, and why. It compares with what the nodes were last given; `fileWith` names the file of a patch
 * that has a value. `isReachable` says that the cluster answers to the declared secrets.
 */
export async function refusalsOf(
  scripts: readonly (PlannedScript | undefined)[],
  all: WaitForNodesInput,
  isReachable: boolean,
  fileWith: (hostname: string, value: string) => string | undefined,
): Promise<string[]> {
  const refused = new Map<string, string[]>();
  const refuse = (hostname: string, problem: string) =>
    refused.set(problem, [...(refused.get(problem) ?? []), hostname]);
  for (const { verb, before, after } of scripts.filter((script) => script !== undefined)) {
    if (verb === "wait-for-nodes") {
      for (const { hostname, address } of (before as WaitForNodesInput | undefined)?.nodes ?? []) {
        const renamed = all.nodes.find(
          (node) => node.address === address && node.hostname !== hostname,
        );
        // Where the old name is declared elsewhere, the two machines have got other addresses.
        if (renamed && !all.nodes.some((node) => node.hostname === hostname))
          refuse(
            renamed.hostname,
            `the machine at ${address} is the node ${hostname}, and a node keeps its name`,
          );
      }
    }
    const [old, declared] = [before, after] as [ReconfigureInput | undefined, ReconfigureInput];
    if (verb !== "reconfigure" || !old || old.generation !== declared.generation) continue;
    const { hostname } = declared.node;
    const options = { fileWith: (value: string) => fileWith(hostname, value), isOwn: isReachable };
    for (const problem of unchangeable(old.machineConfig, declared.machineConfig, options))
      refuse(hostname, problem);
    const endpoint = endpointIn(declared.machineConfig);
    const isMoved = endpoint !== undefined && endpoint !== endpointIn(old.machineConfig);
    if (isMoved && isReachable && !(await answers(endpoint)))
      refuse(hostname, silentEndpoint(endpoint));
  }
  return [...refused].map(([problem, hostnames]) => `${hostnames.join(", ")}: ${problem}`);
}

function upgrade(
  before: UpgradeTalosInput | undefined,
  after: UpgradeTalosInput,
  members: number,
): Line[] {
  if (!before) return []; // its first configuration installs it
  const changes = [
    ...(before.talosVersion === after.talosVersion
      ? []
      : [`Talos ${before.talosVersion.slice(1)} → ${after.talosVersion.slice(1)}`]),
    ...(before.schematicId === after.schematicId ? [] : ["another schematic"]),
  ];
  if (changes.length === 0) return [];
  return [
    {
      subject: after.node.hostname,
      does: `${changes.join(", ")}: reboots`,
      note: quorum(after, members),
      changesVersions: true,
    },
  ];
}

function kubernetes(
  before: UpgradeKubernetesInput | undefined,
  after: UpgradeKubernetesInput,
  scripts: readonly (PlannedScript | undefined)[],
): Line[] {
  if (!before || before.kubernetesVersion === after.kubernetesVersion) return [];
  const versions = `${before.kubernetesVersion.slice(1)} → ${after.kubernetesVersion.slice(1)}`;
  return [
    { subject: `Kubernetes ${versions}: API servers one by one`, does: "", changesVersions: true },
    ...reappliedManifests(scripts),
  ];
}

/** The upgrade precedes config changes, so it applies the manifests of the previous configs. */
function reappliedManifests(scripts: readonly (PlannedScript | undefined)[]): Line[] {
  const names = scripts.flatMap((script) => {
    const before = script?.verb === "reconfigure" ? (script.before as ReconfigureInput) : undefined;
    return before?.node.role === "controlplane" ? bootstrapManifests(before.machineConfig) : [];
  });
  if (names.length === 0) return [];
  const list = [...new Set(names)].join(", ");
  return [{ subject: `The upgrade re-applies manifests over others' changes: ${list}`, does: "" }];
}

function reconfiguration(
  before: ReconfigureInput | undefined,
  after: ReconfigureInput,
  members: number,
  { nodes: running, configs }: Pick<Known, "nodes" | "configs">,
): Line[] {
  const { hostname: subject } = after.node;
  if (!before && running.has(subject))
    return [{ subject, does: "runs already, and did not say how: npm run status compares it" }];
  if (!before) return [{ subject, does: "new: installs Talos, unless it runs already" }];
  if (before.generation !== after.generation)
    return [{ subject, does: "set up again, if its disk is empty" }];
  const changes = changesBetween(before.machineConfig, after.machineConfig).filter(
    (change) => !isDoneBefore(change),
  );
  const named = (some: readonly Change[]) => {
    const value =
      some.length === 1 ? shortValue(configs.get(subject) ?? "", some[0] as Change) : "";
    return placesOf(some)
      .map((place) => (/kubelet.*\.image$/i.test(place) ? "the kubelet's version" : place + value))
      .join(", ");
  };
  const later = changes.filter(isForInstallation);
  const lines: Line[] =
    later.length > 0
      ? [{ subject, does: `${named(later)}: no effect before Talos is installed anew` }]
      : [];
  const manifests = after.node.role === "controlplane" ? changes.filter(isManifestChange) : [];
  if (manifests.length > 0) {
    const effect = "adds objects now, updates them at the next Kubernetes upgrade, deletes none";
    lines.push({ subject, does: `${named(manifests)}: ${effect}` });
  }
  const now = changes.filter((change) => !later.includes(change) && !manifests.includes(change));
  const isLeft =
    now.length === 0 && after.unfinished !== undefined && before.unfinished !== after.unfinished;
  if (isLeft)
    return [...lines, { subject, does: "a run ended early here: brought to what is declared" }];
  if (now.length === 0) return lines;
  return needingReboot(now, after.talosVersion).length > 0
    ? [...lines, { subject, does: `${named(now)}: reboots`, note: quorum(after, members) }]
    : [...lines, { subject, does: `${named(now)}: applied live` }];
}

/** What a change sets, from a machine config without secrets, if it is short and its place is told in full. */
function shortValue(config: string, { path }: Change): string {
  const [kind = "", ...keys] = /^[A-Z]/.test(path[0] ?? "") ? path : ["", ...path];
  const value = valueAt(documentsIn(config).get(kind), ...keys);
  const isShort =
    ["string", "number", "boolean"].includes(typeof value) && String(value).length <= 40;
  return isShort && (path.length === 2 || path.length === 3) ? ` = ${value}` : "";
}

/** The images of Talos and of the control plane's programs are those that the upgrades before brought. */
function isDoneBefore({ path }: Change): boolean {
  const place = path.join(".");
  return /^(machine\.install|UnattendedInstallConfig|cluster\.(apiServer|controllerManager|scheduler|proxy)|Kube(APIServer|ControllerManager|Scheduler|Proxy)Config)\b.*\.?image$/i.test(
    place,
  );
}

function forgotten(before: WaitForNodesInput | undefined, after: WaitForNodesInput): Line[] {
  const nodes =
    before?.nodes.filter(
      ({ hostname }) => !after.nodes.some((node) => node.hostname === hostname),
    ) ?? [];
  const apps = before?.apps?.filter((app) => !after.apps.includes(app)) ?? [];
  return [...nodes.map(({ hostname }) => hostname), ...apps].map((subject) => ({
    subject,
    does: "no longer managed; it keeps running",
  }));
}

function quorum({ node }: UpgradeTalosInput, members: number): string {
  if (node.role === "worker") return "";
  if (members === 1) return "the Kubernetes API is away meanwhile";
  return members === 2 ? "etcd stops meanwhile" : `etcd keeps ${members - 1} of ${members}`;
}

function inColumns(lines: readonly Line[]): string[] {
  const width = Math.max(...lines.map(({ subject, does }) => (does ? subject.length : 0)));
  const wide = Math.max(...lines.map(({ does, note }) => (note ? does.length : 0)));
  return lines.map(({ subject, does, note }, index) => {
    const previous = lines[index - 1];
    const isSame = does !== "" && previous?.does === does && previous.note === note;
    const said = isSame ? "then the same" : note ? `${does.padEnd(wide)}   ${note}` : does;
    return `${subject.padEnd(width)}   ${said}`.trimEnd();
  });
}
