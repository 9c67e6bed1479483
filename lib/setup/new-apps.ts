/** The apps folder that `phoebe init` and `phoebe import` write in a Flux repository. */

import { basename, join } from "node:path";
import { stringify } from "yaml";
import { cniName } from "../config/apps/cni.ts";
import { attempt, UserError } from "../util/errors.ts";
import { docLink } from "../util/paths.ts";
import { pluralize } from "../util/strings.ts";
import { withoutAnchors } from "../util/yaml.ts";
import { AmbiguousClusterError, discoverFlux, type FluxProposal } from "./discover-flux.ts";
import { schemaComment, starterApps } from "./project.ts";

/** The files of a new apps folder, and what to tell the user about them. */
export interface NewApps {
  /** By path in `stacks/<name>/`. */
  readonly files: readonly [path: string, text: string][];
  /** How many bootstrap releases were read, and why not the others. Each entry is a line. */
  readonly summary: readonly string[];
  readonly notes: readonly string[];
  /** Whether Flux's files declare the CNI. */
  readonly hasCni: boolean;
  /** Whether Flux's files declare CoreDNS. */
  readonly hasCoreDns: boolean;
}

const noApps: NewApps = { files: [], summary: [], notes: [], hasCni: false, hasCoreDns: false };

/**
 * Returns references to the repository's Flux manifests, if it has any.
 *
 * @param edit - Changes the proposal before it is formatted.
 * @param fluxPath - The folder that Flux syncs for this cluster.
 */
export function fluxApps(
  root: string,
  clusterName: string,
  edit = (proposal: FluxProposal) => proposal,
  fluxPath?: string,
): NewApps {
  const proposal = discoverFlux(root, clusterName, fluxPath);
  return formatProposal(root, proposal && edit(proposal));
}

/** Like {@link fluxApps}, plus a CNI, CoreDNS and Flux where the repository declares none. */
export function appsForNewCluster(root: string, clusterName: string): NewApps {
  const proposal = attempt(() => discoverFlux(root, clusterName));
  if (proposal instanceof AmbiguousClusterError) {
    const note =
      `None of Flux's folders (${proposal.folders.join(", ")}) is named ${clusterName}, so the ` +
      `stack gets phoebe's default apps. See ${docLink("guides/use-your-flux-repository.md")}`;
    return { ...noApps, files: starterApps(root), notes: [note] };
  }
  if (proposal instanceof UserError) throw proposal;
  const apps = formatProposal(root, proposal);
  if (!proposal) return { ...apps, files: starterApps(root) };

  const starters = {
    "kube-system/cilium": cniName,
    "kube-system/coredns": /coredns$/,
    "flux-system/flux2": /flux/,
  };
  const missing = Object.entries(starters)
    .filter(([, pattern]) => !namesIn(proposal).some((name) => pattern.test(name)))
    .map(([key]) => key);
  const isDeclared = (key: string) => missing.includes(key) || proposal.releases.has(key);
  // Drop a default release's `after` dependency if the stack will not have that release.
  const files = missing
    .flatMap((key) => starterApps(root, `apps/${key}/**/*.yaml`))
    .map(([path, text]): [string, string] => [
      path,
      text.replace(/^after: \[(.*)\]\n/m, (line, key) => (isDeclared(key) ? line : "")),
    ]);
  const notes = missing.map(
    (key) => `${key} was not found in Flux's files, so it gets phoebe's defaults.`,
  );
  return { ...apps, files: [...apps.files, ...files], notes: [...apps.notes, ...notes] };
}

/** Returns the names of the releases, and `flux-system` for the manifests of `flux bootstrap`. */
const namesIn = ({ found, fluxManifests }: FluxProposal) => [
  ...found,
  ...fluxManifests.map((path) => basename(path)).filter((name) => name === "flux-system"),
];

function formatProposal(root: string, proposal: FluxProposal | undefined): NewApps {
  if (!proposal) return noApps;
  const { releases, flux, fluxManifests, namespaces, found, omissions } = proposal;
  const format = (path: string, schema: "release" | "flux", content: object): [string, string] => [
    path,
    schemaComment(root, join("stacks/<name>", path), schema) +
      stringify(content, { ...withoutAnchors, lineWidth: 0, compat: "yaml-1.1" }),
  ];

  // Flux starts last. Otherwise it could take a release over while Helm is still installing it.
  const complete = [...releases.values()].filter(({ todo }) => !todo);
  const last = complete.findLast((each) => each.helmRelease && each.lifecycle !== "crds") ?? flux;
  const withFlux = (content: Record<string, unknown>) =>
    content === last && fluxManifests.length > 0
      ? { ...content, manifests: [content.manifests ?? [], fluxManifests].flat() }
      : content;

  const files = [...releases].map(([key, release]) =>
    format(`apps/${key}/release.yaml`, "release", withFlux(release)),
  );
  if (Object.values(withFlux(flux)).some(Boolean))
    files.push(format("apps/flux.yaml", "flux", withFlux(flux)));
  for (const name of namespaces)
    files.push([`apps/${name}/namespace.yaml`, stringify({ metadata: { name } })]);
  const review = `Review the stack's apps/ folder: see ${docLink("guides/use-your-flux-repository.md")}`;
  return {
    files,
    summary: summarize(proposal),
    notes: [...(files.length > 0 ? [review] : []), ...omissions],
    hasCni: found.some((name) => cniName.test(name)),
    hasCoreDns: found.some((name) => name.endsWith("coredns")),
  };
}

/** Counts the releases, and gives each cause once, because many releases can have the same. */
function summarize({ found, unread, unreadHelmfiles }: FluxProposal): string[] {
  const count =
    found.length > 0
      ? `Read ${found.length - unread.size} of ${pluralize(found.length, "bootstrap release")}.`
      : "Found no bootstrap release in the repository.";
  const explain = (subject: string, cause: string) =>
    `  Not read: ${subject}\n${cause.replace(/^/gm, "    ")}`;
  const byCause = Map.groupBy(unread.keys(), (key) => unread.get(key) ?? "");
  const advice =
    "The CNI, CoreDNS and Flux are found without it. Add its other releases and hooks.";
  return [
    count,
    ...[...byCause].map(([cause, keys]) => explain(keys.join(", "), cause)),
    ...[...unreadHelmfiles].map(([path, cause]) => explain(path, `${cause}\n${advice}`)),
  ];
}
