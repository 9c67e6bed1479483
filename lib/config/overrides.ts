/**
 * The overrides with which a user lets a run continue despite one specific problem, such as
 * `daemonset/apps/agent=2`. The number after `=` is the override's limit. `PHOEBE_ALLOW` takes
 * overrides for one run, and `phoebe:allow` in the stack file takes permanent ones.
 * `docs/reference/overrides.md` is generated from the table.
 */

import { rotatableSecrets } from "../machine-config/immutable.ts";
import { storageSystems } from "../storage/systems.ts";
import { didYouMean } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { docLink } from "../util/paths.ts";
import { versionPattern } from "../util/versions.ts";

/** The gates that a `skip/` override can leave out. Nothing skips the `data` gate. */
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
  /** Whether it may be in the stack file. A pattern selects the overrides that may. */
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
  allows: `Lets the run continue while up to \`<pods>\` pods of this ${kind} are down`,
  mayBePermanent: true,
});

/** Every kind of name. */
export const overrideKinds: readonly OverrideKind[] = [
  {
    form: "pdb/<namespace>/<name>",
    example: "pdb/home/plex",
    pattern: matching(`${word}/${word}`),
    allows:
      "Lets a drain delete the pods that this PodDisruptionBudget protects. The app may be down " +
      "until its pods start again",
    mayBePermanent: true,
  },
  {
    form: "pod/<namespace>/<name>",
    example: "pod/default/debug",
    pattern: matching(`${word}/${word}`),
    allows: "Lets a drain delete a pod that has no controller. Nothing will recreate the pod",
    mayBePermanent: true,
  },
  workload("Deployment", "media/plex"),
  workload("StatefulSet", "vault/vault"),
  workload("DaemonSet", "monitoring/smartctl"),
  {
    ...workload("Controller", "shop/checkout-7d4b9c"),
    allows:
      "Works like the three overrides above, but for any other kind of controller, such as the " +
      "ReplicaSet of an Argo Rollout",
  },
  {
    form: "apiservice/<name>",
    example: "apiservice/v1beta1.metrics.k8s.io",
    pattern: matching(word),
    allows: "Lets the run continue while this APIService is unavailable",
    mayBePermanent: true,
  },
  ...storageSystems.map(({ override }) => override),
  {
    form: "node/<node>/<part>",
    example: "node/w1/nvidia.com/gpu",
    pattern: matching(`${word}(/${word})+${size}`),
    allows:
      "Lets the run continue although one service, setting or device of this node has failed. " +
      "See [Overrides for one node](#overrides-for-one-node)",
    mayBePermanent: /^node\/[^/]+\/(?![A-Z]|disk\/|(boot|cri|kubelet|etcd|kube-apiserver)$)/,
  },
  {
    form: "control-plane/<component>/<node>",
    example: "control-plane/etcd/c1",
    pattern: matching(`${word}(/${word})?`),
    allows:
      "Lets the run continue although etcd or a Kubernetes component has become unhealthy on " +
      "this node. phoebe still checks etcd before it reboots a control plane node",
    mayBePermanent: false,
  },
  {
    form: "quorum/two-nodes",
    example: "quorum/two-nodes",
    pattern: matching("two-nodes"),
    choices: ["two-nodes"],
    allows:
      "Lets phoebe reboot a control plane node in a cluster that has only two control plane " +
      "nodes. etcd and the Kubernetes API are unavailable while either node is down",
    mayBePermanent: true,
  },
  {
    form: "downgrade/<running version>",
    example: "downgrade/v1.14.8",
    pattern: versionPattern,
    allows:
      "Lets phoebe downgrade Talos or Kubernetes within the same minor version. Specify the " +
      "version that is running now, not the version that you want",
    ends: "When no node runs that version any more",
    mayBePermanent: true,
  },
  {
    form: "drift/<node>",
    example: "drift/w2",
    pattern: matching(word),
    allows:
      "Lets phoebe replace this node's Talos image, if someone installed the image by hand or " +
      "you built it yourself. The override also lets phoebe remove an encrypted volume from the " +
      "node's config, although that config may have the only copy of the volume's passphrase. " +
      "**Save the passphrase first, or you lose the volume's data**",
    mayBePermanent: false,
  },
  {
    form: "rotate/<key>",
    example: "rotate/trustdinfo.token",
    pattern: matching(word),
    choices: rotatableSecrets,
    allows:
      "Lets phoebe replace one of the cluster's secrets on the nodes, after you have changed " +
      "that secret in your secrets file. `<key>` is the secret's path in the file. " +
      "See [Rotate credentials](../guides/rotate-credentials.md)",
    mayBePermanent: false,
  },
  {
    form: "machine/<node>",
    example: "machine/w2",
    pattern: matching(word),
    allows:
      "Lets phoebe install a new machine that seems to be missing a network link, an address or " +
      "the disk space that its config needs. If something really is missing, you will have to " +
      "reset the machine",
    ends: "When the node has been installed",
    mayBePermanent: true,
  },
  {
    form: "rebuild/<namespace>/<release>",
    example: "rebuild/kube-system/cilium",
    pattern: matching(`(cni|${word}/${word})`),
    allows:
      "Makes the [rebuild check](../guides/add-an-app.md#check-that-a-cluster-can-be-rebuilt) " +
      "report a warning instead of an error for this Helm release. If something other than " +
      "phoebe installs your CNI, use `rebuild/cni`",
    mayBePermanent: true,
  },
  {
    form: "delete/<kind>/<namespace>/<name>",
    example: "delete/persistentvolumeclaim/media/library",
    pattern: matching(`${word}(/${word}){1,2}`),
    choices: ["customresourcedefinition", "persistentvolumeclaim", "namespace"],
    allows:
      "Lets a Helm upgrade delete this object. A CRD and a Namespace have no `<namespace>`. " +
      "**The data or the objects in it are deleted too**",
    mayBePermanent: true,
  },
  {
    form: "dry-run/<namespace>/<release>",
    example: "dry-run/kube-system/coredns",
    pattern: matching(`${word}/${word}`),
    allows:
      "Lets phoebe change this Helm release although its dry run has failed. If the dry run was " +
      "right, Helm stops halfway. If the chart could not be rendered, deletions are not checked",
    mayBePermanent: true,
  },
  {
    form: "skip/<check>/<node>@<state>",
    example: "skip/drain/w1@3f2a9c",
    pattern: matching(`${word}/${word}(@[0-9a-f]{6})?`),
    choices: skippableGates,
    allows:
      "Skips one [safety check](../guides/troubleshoot.md#skip-a-safety-check) for one node. " +
      "Use this only as a last resort. **Skipping the etcd check can take the cluster down.** " +
      "Copy the override from the error message. `<state>` is a code that changes whenever the " +
      "node reboots or gets a new config",
    ends:
      "When the node reboots or gets a new config. If the override has no `@<state>`, it " +
      "expires when the node has been repaired, removed or restored",
    mayBePermanent: false,
  },
];

const prefixOf = (name: string) => name.split("/")[0] as string;
const kindOf = (name: string) =>
  overrideKinds.find(({ form }) => prefixOf(form) === prefixOf(name));

/** The page that lists the overrides. */
const allowReference = docLink("reference/overrides.md");

/** Whether an override may be permanent, which means that the stack file accepts it. */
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

/** Says what is wrong with an override. Undefined if it is valid. */
export function findOverrideProblem(name: string, where: "stack file" | "run"): string | undefined {
  const [prefix = "", ...rest] = name.split("/");
  const kind = kindOf(name);
  if (!kind) {
    const all = overrideKinds.map(({ form }) => [prefixOf(form), ...rest].join("/"));
    const spelledOut = [kubectlNames[prefix] ?? prefix, ...rest].join("/");
    return `is not a known override${didYouMean(spelledOut, all, `. See ${allowReference}`)}`;
  }
  const { choices, form, example } = kind;
  const [first = ""] = rest;
  if (choices && !choices.includes(first)) {
    const hint = didYouMean(first, choices, `. The choices are ${choices.join(", ")}`);
    return `does not accept "${first}"${hint}`;
  }
  if (!kind.pattern.test(rest.join("/"))) return `should be ${form}, such as ${example}`;
  if (where === "run" || mayBePermanent(name)) return undefined;
  const [ending] = split(rest.at(-1) ?? "");
  const remedy = `. Remove it from the stack file, and set PHOEBE_ALLOW=${name} for one run`;
  return `is accepted only in PHOEBE_ALLOW${didYouMean(ending, kind.permanentEndings ?? [], remedy)}`;
}

/** Whether a text is a valid override. Some faults have none, like storage that cannot be read. */
export const isOverride = (text: string) => findOverrideProblem(text, "run") === undefined;

/**
 * Reads `PHOEBE_ALLOW`, whose overrides are separated by commas or spaces.
 *
 * @throws {UserError} Lists every invalid entry.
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

/** Splits an override into what it is about, and its limit. The default limit is 1. */
function split(name: string): [problem: string, limit: number] {
  const [problem = "", limit = "1"] = name.split("=");
  return [problem, Number(limit)];
}

/** Whether one of the `allowed` overrides is about the same problem, with a high enough limit. */
export function isAllowed(allowed: readonly string[], name: string): boolean {
  const [problem, needed] = split(name);
  return allowed.map(split).some(([other, limit]) => other === problem && limit >= needed);
}

/**
 * The setting that sets these overrides for one run. It keeps the current overrides, so that
 * following it does not bring back an earlier stop.
 */
export function allowSetting(names: readonly string[], current: readonly string[] = []): string {
  const kept = current.filter((name) => !isAllowed(names, name));
  return `PHOEBE_ALLOW=${[...new Set([...kept, ...names])].join()}`;
}

/** The lines that tell a user to put these overrides into the stack file. */
export const permanentOverrideAdvice = (lead: string, names: readonly string[]) =>
  [
    `${lead}, add its override to phoebe:allow in the stack file:`,
    ...[...new Set(names)].map((name) => `  - ${name}`),
  ].join("\n");
