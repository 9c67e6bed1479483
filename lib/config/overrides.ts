/**
 * The names by which a user overrules a stop. `PHOEBE_ALLOW` takes them for one run, and
 * `phoebe:allow` in the stack file takes those that describe a lasting fact. A name allows one
 * fact, at the size that it states. `docs/reference/overrides.md` is generated from the table.
 */

import { rotatableSecrets } from "../machine-config/immutable.ts";
import { storageSystems } from "../storage/systems.ts";
import { didYouMean } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { docLink } from "../util/paths.ts";
import { versionPattern } from "../util/versions.ts";

/** The gates that a `skip/` name can leave out. Nothing skips the `data` gate. */
export const skippableGates = [
  "lease",
  "baseline",
  "peers",
  "etcd",
  "storage",
  "checks",
  "drain",
  "snapshot",
] as const;

/** One row of the table. */
export interface OverrideKind {
  /** Its shape. The word before the first slash selects the row. */
  readonly form: string;
  readonly example: string;
  /** Matches what follows the first slash. */
  readonly pattern: RegExp;
  /** The values that the word after the first slash can have, if they are known in advance. */
  readonly choices?: readonly string[];
  readonly allows: string;
  /** When it stops having an effect, although it is still set. */
  readonly ends?: string;
  /** Whether it may be in the stack file. A pattern selects the names that may. */
  readonly mayBePermanent: boolean | RegExp;
  /** The last words that the stack file accepts, to suggest for a misspelled word. */
  readonly permanentEndings?: readonly string[];
}

const word = String.raw`[\w.-]+`;
const size = String.raw`(=[1-9]\d*)?`;
const matching = (source: string) => new RegExp(`^${source}$`);

const workload = (kind: string, example: string): OverrideKind => ({
  form: `${kind.toLowerCase()}/<namespace>/<name>=<pods>`,
  example: `${kind.toLowerCase()}/${example}=1`,
  pattern: matching(`${word}/${word}${size}`),
  allows: `A ${kind} may lack that many pods. If it lacks more, the rollout halts again`,
  mayBePermanent: true,
});

/** Every kind of name. */
export const overrideKinds: readonly OverrideKind[] = [
  {
    form: "pdb/<namespace>/<name>",
    example: "pdb/home/plex",
    pattern: matching(`${word}/${word}`),
    allows: "A drain deletes the pods that this PodDisruptionBudget does not let it evict",
    mayBePermanent: true,
  },
  {
    form: "pod/<namespace>/<name>",
    example: "pod/default/debug",
    pattern: matching(`${word}/${word}`),
    allows: "A drain deletes this pod, although no controller will replace it",
    mayBePermanent: true,
  },
  workload("Deployment", "media/plex"),
  workload("StatefulSet", "vault/vault"),
  workload("DaemonSet", "monitoring/smartctl"),
  {
    ...workload("Controller", "shop/checkout-7d4b9c"),
    allows:
      "That many pods of any other controller, such as the ReplicaSet of an Argo Rollout, may be " +
      "unavailable. If more are, the rollout halts again",
  },
  {
    form: "apiservice/<name>",
    example: "apiservice/v1beta1.metrics.k8s.io",
    pattern: matching(word),
    allows: "An APIService may be unavailable",
    mayBePermanent: true,
  },
  ...storageSystems.map(({ override }) => override),
  {
    form: "node/<node>/<part>",
    example: "node/w1/nvidia.com/gpu",
    pattern: matching(`${word}(/${word})+${size}`),
    allows:
      "One service, setting, device or condition of a node may fail. With `virtual-ip`, that IP " +
      "may move to a link that the node seems to lack. If all nodes do, the cluster's endpoint " +
      "goes down. With `address`, the declared address may be in the pod or Service subnet, and an " +
      "edit's subnets for the kubelet or etcd may match none of the node's present addresses. A " +
      "disk, and what a node cannot work without, is only for one run",
    mayBePermanent: /^node\/[^/]+\/(?![A-Z]|disk\/|(boot|cri|kubelet|etcd|kube-apiserver)$)/,
  },
  {
    form: "control-plane/<component>/<node>",
    example: "control-plane/etcd/c1",
    pattern: matching(`${word}(/${word})?`),
    allows: "A regression of etcd or of a Kubernetes component. The `etcd` gate still applies",
    mayBePermanent: false,
  },
  {
    form: "quorum/two-nodes",
    example: "quorum/two-nodes",
    pattern: matching("two-nodes"),
    choices: ["two-nodes"],
    allows:
      "A control plane of two nodes may reboot. etcd and the Kubernetes API are unavailable " +
      "while either is down",
    mayBePermanent: true,
  },
  {
    form: "downgrade/<running version>",
    example: "downgrade/v1.14.8",
    pattern: versionPattern,
    allows: "Talos or Kubernetes may go back from this version, within its minor version",
    ends: "When nothing runs that version",
    mayBePermanent: true,
  },
  {
    form: "drift/<node>",
    example: "drift/w2",
    pattern: matching(word),
    allows:
      "A manual change to this node's image may be reverted, a custom image replaced, and a " +
      "volume removed with its only passphrase",
    mayBePermanent: false,
  },
  {
    form: "rotate/<key>",
    example: "rotate/trustdinfo.token",
    pattern: matching(word),
    choices: rotatableSecrets,
    allows: "This key of the secrets file may differ from the one that the nodes have",
    mayBePermanent: false,
  },
  {
    form: "machine/<node>",
    example: "machine/w2",
    pattern: matching(word),
    allows:
      "A machine is installed although it seems to lack a link, an address or the disk space " +
      "that its config needs. If it does, it has to be reset",
    ends: "When the node is installed",
    mayBePermanent: true,
  },
  {
    form: "rebuild/<namespace>/<release>",
    example: "rebuild/cni",
    pattern: matching(`(cni|${word}/${word})`),
    allows:
      "The rebuild check only warns about this release, such as a chart that renders only in a " +
      "cluster. `rebuild/cni` says that something else installs the CNI",
    mayBePermanent: true,
  },
  {
    form: "skip/<gate>/<node>@<state>",
    example: "skip/drain/w1@3f2a9c",
    pattern: matching(`${word}/${word}(@[0-9a-f]{6})?`),
    choices: skippableGates,
    allows: "A whole safety check is left out for one node. This is the last resort",
    ends:
      "When the node reboots or gets another config. Without `@<state>`, when it has been " +
      "repaired, removed or restored",
    mayBePermanent: false,
  },
];

const prefixOf = (name: string) => name.split("/")[0] as string;
const kindOf = (name: string) =>
  overrideKinds.find(({ form }) => prefixOf(form) === prefixOf(name));

/** The page that lists the names. */
const allowReference = docLink("reference/overrides.md");

/** Whether a name describes a lasting fact, and so may be in the stack file. */
export function mayBePermanent(name: string): boolean {
  const rule = kindOf(name)?.mayBePermanent ?? false;
  return typeof rule === "boolean" ? rule : rule.test(split(name)[0]);
}

/** What kubectl calls some kinds. By its spelling alone, `pdb` would be taken for `pod`. */
const kubectlNames: Readonly<Record<string, string>> = {
  poddisruptionbudget: "pdb",
  deploy: "deployment",
  sts: "statefulset",
  ds: "daemonset",
};

/** Says what is wrong with a name. Undefined if it is valid. */
export function findOverrideProblem(name: string, where: "stack file" | "run"): string | undefined {
  const [prefix = "", ...rest] = name.split("/");
  const kind = kindOf(name);
  if (!kind) {
    const all = overrideKinds.map(({ form }) => [prefixOf(form), ...rest].join("/"));
    const spelledOut = [kubectlNames[prefix] ?? prefix, ...rest].join("/");
    return `is not a name${didYouMean(spelledOut, all, `. See ${allowReference}`)}`;
  }
  const { choices, form, example } = kind;
  const [first = ""] = rest;
  if (choices && !choices.includes(first))
    return `cannot name "${first}"${didYouMean(first, choices, `. It takes ${choices.join(", ")}`)}`;
  if (!kind.pattern.test(rest.join("/"))) return `should be ${form}, such as ${example}`;
  if (where === "run" || mayBePermanent(name)) return undefined;
  const [ending] = split(rest.at(-1) ?? "");
  const remedy = `. Remove this ${prefix} name, and set PHOEBE_ALLOW=${name}`;
  return `is only for one run${didYouMean(ending, kind.permanentEndings ?? [], remedy)}`;
}

/** Whether a text is a valid name. Some faults have none, like storage that cannot be read. */
export const isOverride = (text: string) => findOverrideProblem(text, "run") === undefined;

/**
 * Reads `PHOEBE_ALLOW`, whose names are separated by commas or spaces.
 *
 * @throws {UserError} Names every invalid entry.
 */
export function readAllowVariable(env: NodeJS.ProcessEnv): string[] {
  const names = (env.PHOEBE_ALLOW ?? "").split(/[\s,]+/).filter(Boolean);
  const problems = names.flatMap((name) => {
    const problem = findOverrideProblem(name, "run");
    return problem ? `PHOEBE_ALLOW: ${name} ${problem}` : [];
  });
  if (problems.length > 0) throw new UserError(problems.join("\n"));
  return names;
}

/** A name without its size, and the size. That of a name without one is 1. */
function split(name: string): [fact: string, size: number] {
  const [fact = "", size = "1"] = name.split("=");
  return [fact, Number(size)];
}

/** Whether one of the allowed names is about the same fact, and is at least as large. */
export function isAllowed(allowed: readonly string[], name: string): boolean {
  const [fact, size] = split(name);
  return allowed.map(split).some(([other, limit]) => other === fact && limit >= size);
}

/**
 * The setting that allows these names for one run. It keeps those that are set, so that following
 * it does not bring back an earlier stop.
 */
export function allowSetting(names: readonly string[], current: readonly string[] = []): string {
  const kept = current.filter((name) => !isAllowed(names, name));
  return `PHOEBE_ALLOW=${[...new Set([...kept, ...names])].join()}`;
}

/** The lines that tell a user to put these names into the stack file. */
export const permanentOverrideAdvice = (lead: string, names: readonly string[]) =>
  [
    `${lead}, add to phoebe:allow in the stack file:`,
    ...[...new Set(names)].map((name) => `  - ${name}`),
  ].join("\n");
