/** The apps folder of an imported stack. */
import { join } from "node:path";
import { stringify } from "yaml";
import { releaseKeyOf } from "../../config/apps/types.ts";
import { isReference } from "../../config/secrets/references.ts";
import { deploysCni, deploysCoreDns } from "../../machine-config/addons.ts";
import type { Documents } from "../../machine-config/read.ts";
import { isMapping, stringsIn } from "../../util/values.ts";
import { withoutAnchors } from "../../util/yaml.ts";
import type { FluxProposal } from "../discover-flux.ts";
import { fluxApps } from "../new-apps.ts";
import { schemaComment } from "../project.ts";
import type { Note } from "./notes.ts";
import { SecretExtractor } from "./secrets.ts";

/** The deployed revision of a Helm release. Its values may hold secrets. */
export interface RunningRelease {
  readonly namespace: string;
  readonly name: string;
  readonly chart: string;
  readonly version: string;
  readonly values: Record<string, unknown>;
}

/** The files of an apps folder by path in `stacks/<name>/`, and what to tell the user. */
interface ImportedApps {
  readonly files: readonly [path: string, text: string][];
  /** How many bootstrap releases were read, and why not the others. */
  readonly summary: readonly string[];
  readonly notes: readonly Note[];
  /** What matters only for a rebuild. */
  readonly rebuildNotes: readonly Note[];
}

/** What an import knows about the cluster's apps, besides the repository. */
interface Cluster {
  /** A control plane node's machine config. */
  readonly config: Documents;
  /** The CNI's release, if Helm installed one. */
  readonly cni?: RunningRelease;
  /** CoreDNS's release, if Helm installed one. */
  readonly coreDns?: RunningRelease;
  /** The folder that Flux syncs, from `--flux-path`. */
  readonly fluxPath?: string;
  /** Values that are secret wherever they appear. */
  readonly secrets: readonly string[];
}

/** Declares the repository's bootstrap releases, and the running CNI and CoreDNS if they lack them. */
export function importApps(root: string, name: string, cluster: Cluster): ImportedApps {
  const path = `stacks/${name}/apps`;
  const redundant: string[] = [];
  const edit = (proposal: FluxProposal) => {
    redundant.push(...findTalosAddons(proposal, cluster.config));
    return withoutReleases(proposal, redundant);
  };
  const apps = fluxApps(root, name, edit, cluster.fluxPath);
  const rebuildNotes = [
    ...redundant.map((key) => ({
      path: key,
      detail: "is left out, because Talos deploys this add-on",
    })),
    ...[...(apps.files.length > 0 ? [apps.summary.join("\n")] : []), ...apps.notes].map(
      (detail) => ({ path, detail }),
    ),
  ];
  const { config, cni, coreDns, secrets } = cluster;
  const running = [
    ...(cni && !apps.hasCni && !deploysCni(config) ? [{ ...cni, cni: true }] : []),
    ...(coreDns && !apps.hasCoreDns && !deploysCoreDns(config) ? [coreDns] : []),
  ].map((release) => declareRunning(root, name, release, secrets));
  return {
    files: [apps, ...running].flatMap(({ files }) => files),
    summary: apps.summary,
    notes: running.flatMap(({ notes }) => notes),
    rebuildNotes,
  };
}

/** Returns the keys of the proposed releases that would repeat one of Talos's add-ons. */
function findTalosAddons({ releases }: FluxProposal, config: Documents): string[] {
  return [...releases]
    .filter(([key, { cni, lifecycle }]) => {
      const isCoreDns = lifecycle !== "crds" && key.endsWith("coredns");
      return cni ? deploysCni(config) : isCoreDns && deploysCoreDns(config);
    })
    .map(([key]) => key);
}

function withoutReleases(proposal: FluxProposal, keys: readonly string[]): FluxProposal {
  const releases = [...proposal.releases]
    .filter(([key]) => !keys.includes(key))
    .map(([key, release]) => {
      const after = ((release.after ?? []) as string[]).filter((other) => !keys.includes(other));
      return [key, { ...release, after: after.length > 0 ? after : undefined }] as const;
    });
  const isKept = (name: string) => !keys.some((key) => key.endsWith(`/${name}`));
  return {
    ...proposal,
    releases: new Map(releases),
    found: proposal.found.filter(isKept),
    unread: new Map([...proposal.unread].filter(([key]) => !keys.includes(key))),
  };
}

/** Helm does not record where a chart came from. */
const repositories = new Map([
  ["cilium", "https://helm.cilium.io"],
  // The OCI registry lacks the versions from before 2025.
  ["coredns", "https://coredns.github.io/helm"],
]);

/** Declares a release with `lifecycle: bootstrap`, which never changes the running one. */
function declareRunning(
  root: string,
  stack: string,
  release: RunningRelease & { readonly cni?: boolean },
  secrets: readonly string[],
): Pick<ImportedApps, "files" | "notes"> {
  const { chart, version, cni } = release;
  const folder = `apps/${releaseKeyOf(release)}`;
  const repository = repositories.get(chart);
  const { values, secretPaths } = withoutSecrets(release.values, secrets);
  const steps = [
    ...(repository ? [] : ["Add the chart's repository."]),
    ...(secretPaths.length > 0
      ? [
          `Provide these values, which may be secret, and are not in values.yaml: ${secretPaths.join(", ")}.`,
        ]
      : []),
  ];
  const todo = steps.join(" ") || undefined;
  const declared = { chart, version, repository, lifecycle: "bootstrap", cni, todo };
  const header = schemaComment(root, join("stacks", stack, folder, "release.yaml"), "release");
  const detail =
    `has the values that ${chart} ${version} runs with. Check them for secrets before you ` +
    "commit them, and keep them up to date";
  return {
    files: [
      [`${folder}/release.yaml`, header + stringify(declared, { ...withoutAnchors, lineWidth: 0 })],
      // Helm reads YAML 1.1, in which "on" and "no" need quotes.
      [
        `${folder}/values.yaml`,
        stringify(values, { ...withoutAnchors, lineWidth: 0, compat: "yaml-1.1" }),
      ],
    ],
    notes: [{ path: `stacks/${stack}/${folder}/values.yaml`, detail }],
  };
}

/** A line of a Corefile with a credential, as in the plugins azure, etcd, route53 and tsig. */
const corefileSecret = /^[ \t]*\w*(secret|credentials|access_key|password|token)[ \t]+\S/m;

/** Removes the values that would look secret in a patch or a Corefile, and lists their paths. */
function withoutSecrets(values: Record<string, unknown>, known: readonly string[]) {
  const blocks = stringsIn(values).filter((text) => corefileSecret.test(text));
  const extractor = new SecretExtractor("helm", [...known, ...blocks], new Map());
  const marked = extractor.extract(new Map([["values", values]]), new Map()).get("values");
  const secretPaths: string[] = [];
  const prune = (value: unknown, path: readonly string[]): unknown => {
    if (isReference(value)) {
      secretPaths.push(path.join("."));
      return undefined;
    }
    if (Array.isArray(value))
      return value
        .map((item, index) => prune(item, [...path, `${index}`]))
        .filter((item) => item !== undefined);
    if (!isMapping(value)) return value;
    return Object.fromEntries(
      Object.entries(value).map(([key, child]) => [key, prune(child, [...path, key])]),
    );
  };
  return { values: prune(marked, []), secretPaths };
}
