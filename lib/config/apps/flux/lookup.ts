/** Resolves the references between Flux's objects. */
import { relative } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { readText } from "../../../util/reader.ts";
import {
  fieldAt,
  fieldError,
  listAt,
  mappingAt,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { resolveEntry, splitFileSource } from "../run-kustomize.ts";
import { declareChartHint } from "./patches.ts";
import { nearestTo, type Repository } from "./repository.ts";

/** A ConfigMap from a manifest or from a `configMapGenerator`. */
export interface ConfigMap extends SourceDocument {
  /** The files from which keys are generated, by key. */
  readonly files?: ReadonlyMap<string, SourceDocument>;
  /** Whether it merges into or replaces the ConfigMap of a base. */
  readonly isOverlay?: boolean;
}

/** Returns all ConfigMaps of a name, before kustomize adds a hash to it. */
export function findConfigMaps(
  repository: Repository,
  name: string,
  from: SourceDocument,
  namespace?: string,
): readonly ConfigMap[] {
  const generated = repository.search("configMapGenerator", name).flatMap((kustomization) =>
    listAt(kustomization.content, "configMapGenerator")
      .filter((generator) => stringAt(generator, "name") === name)
      .map((generator) => generateConfigMap(repository.projectRoot, kustomization, generator)),
  );
  return repository.inCluster([
    ...repository.find("ConfigMap", name, from, namespace),
    ...generated,
  ]);
}

function generateConfigMap(
  root: string,
  kustomization: SourceDocument,
  generator: unknown,
): ConfigMap {
  const read = (location: string): SourceDocument => {
    const path = resolveEntry(root, kustomization, "configMapGenerator", location);
    const text = readText(root, path);
    return { path, file: relative(root, path), text, line: 1, content: text };
  };
  const entries = (key: string) => listAt(generator, key).map(String);

  const files = new Map(
    entries("files")
      .map(splitFileSource)
      .map(([key, location]) => [key, read(location)]),
  );
  const assignments = [
    ...entries("envs").flatMap((location) => read(location).text.split(/\r?\n/)),
    ...entries("literals").map((literal) => literal.replace(/^([^=]*=)(["'])(.*)\2$/s, "$1$3")),
  ].flatMap((line) => (/^[\w.-]+=/.test(line) ? [line.split(/=(.*)/s, 2)] : []));
  const data = Object.fromEntries([
    ...assignments,
    ...[...files].map(([key, { text }]) => [key, text]),
  ]);

  const metadata = {
    ...mappingAt(kustomization.content, "generatorOptions"),
    ...mappingAt(generator, "options"),
    name: stringAt(generator, "name"),
    namespace: stringAt(kustomization.content, "namespace") ?? stringAt(generator, "namespace"),
  };
  const isOverlay = (stringAt(generator, "behavior") ?? "create") !== "create";
  return { ...kustomization, content: { kind: "ConfigMap", metadata, data }, files, isOverlay };
}

/** A reference from a field of one object to another object. */
interface ObjectReference {
  readonly from: SourceDocument;
  readonly field: string;
  readonly namespace: string;
}

/**
 * Chooses among objects of the same name: by namespace, then by how close their files are.
 *
 * @throws {ConfigError} If different objects remain.
 */
export function chooseTarget<T extends SourceDocument>(
  repository: Repository,
  { from, field, namespace }: ObjectReference,
  candidates: readonly T[],
): T | undefined {
  const possible = candidates.filter((each) => repository.mayBeIn(namespace, each));
  const body = ({ content }: T) => fieldAt(content, "spec") ?? fieldAt(content, "data");
  const [first, ...others] = nearestTo(from.path, repository.preferIncluded(possible));
  const conflicting = first && others.find((other) => !isDeepStrictEqual(body(other), body(first)));
  if (!conflicting) return first;
  const problem = `matches both ${first.file} and ${conflicting.file}`;
  throw fieldError(from, field, `${problem}. Set cluster in flux.yaml, ${declareChartHint}`);
}
