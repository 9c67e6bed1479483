/**
 * Lists the artifacts that an ArtifactGenerator creates.
 *
 * @see https://fluxcd.io/flux/components/source/artifactgenerators/
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { explainFailure } from "../../../util/files.ts";
import { listAt, type SourceDocument, stringAt } from "../documents.ts";

/** An ExternalArtifact, and what is copied into it. */
export interface Artifact {
  readonly generator: SourceDocument;
  readonly name: string;
  /** Undefined if no file names one. */
  readonly namespace: string | undefined;
  readonly copy: readonly unknown[];
}

/** Returns the folder of this repository that one of a generator's sources stands for. */
export type FindRoot = (source: unknown) => string | undefined;

/** The values of a `pathPattern`'s variables, by their names. */
type Captures = Readonly<Record<string, string>>;

/** Returns the folder of the source that a generator calls `@<alias>`. */
export function rootOfAlias(generator: SourceDocument, alias: unknown, findRoot: FindRoot) {
  const sources = listAt(generator.content, "spec.sources");
  const source = sources.find((each) => stringAt(each, "alias") === alias);
  return source ? findRoot(source) : undefined;
}

/** With a `pathPattern`, each entry of `artifacts` is a template, for every folder that matches. */
export function listArtifacts(generator: SourceDocument, findRoot: FindRoot): Artifact[] {
  const { content } = generator;
  const pattern = stringAt(content, "spec.pathPattern");
  const [alias, ...segments] = pattern?.slice(1).split("/") ?? [];
  const root = pattern && rootOfAlias(generator, alias, findRoot);
  if (pattern && !root) return [];

  return (root ? matchFolders(root, segments) : [{}]).flatMap((captures: Captures) => {
    const fill = (text = "") => text.replace(/\{(\w+)\}/g, (all, name) => captures[name] ?? all);
    return listAt(content, "spec.artifacts").map((artifact) => ({
      generator,
      // A folder's name keeps its case only in paths.
      name: fill(stringAt(artifact, "name")).toLowerCase(),
      namespace:
        fill(stringAt(artifact, "namespace")).toLowerCase() ||
        stringAt(content, "metadata.namespace"),
      copy: listAt(artifact, "copy").map((each) => ({
        ...(each as object),
        from: fill(stringAt(each, "from")),
        to: fill(stringAt(each, "to")),
      })),
    }));
  });
}

/** Finds the folders that match the segments of a pattern. Like Flux, it follows no link. */
function matchFolders(folder: string, [segment, ...rest]: readonly string[]): Captures[] {
  if (segment === undefined) return [{}];
  // The texts have even indexes, and the variables' names odd ones.
  const parts = segment.split(/\{(\w+)\}/);
  const source = parts.map((part, index) => (index % 2 ? "(.+)" : RegExp.escape(part))).join("");
  const names = parts.filter((_, index) => index % 2);
  const matcher = new RegExp(`^${source}$`);
  return explainFailure(folder, () => readdirSync(folder, { withFileTypes: true })).flatMap(
    (entry) => {
      const match = entry.isDirectory() && matcher.exec(entry.name);
      if (!match) return [];
      const own = Object.fromEntries(
        names.map((name, index) => [name, match[index + 1] as string]),
      );
      return matchFolders(join(folder, entry.name), rest).map((below) => ({ ...own, ...below }));
    },
  );
}
