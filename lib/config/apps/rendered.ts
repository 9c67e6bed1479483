/** Parses manifests that other programs wrote: Helm's output, and those in a machine config. */
import { parse, type ScalarTag, YAMLError } from "yaml";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll } from "../../machine-config/read.ts";
import { kubernetesTags } from "../../util/yaml-dialect.ts";
import type { KubernetesObject } from "./types.ts";

/** Rounds a large integer, such as a CRD's `maximum`, which is an error in the user's own files. */
const withoutErrors = (tag: ScalarTag): ScalarTag => ({
  ...tag,
  resolve: (text, _onError, options) => tag.resolve(text, () => {}, options),
});
const customTags = kubernetesTags.map((tag) =>
  typeof tag === "string" ? tag : withoutErrors(tag),
);

/** An object that `helm template` printed. */
export interface RenderedObject {
  readonly object: KubernetesObject;
  /** False if it comes from a `crds/` folder, which Helm installs before the templates. */
  readonly isTemplate: boolean;
}

/**
 * Returns the objects of a YAML stream. Like Kubernetes, it accepts duplicate keys, and reads
 * `0644` as octal and `yes` as true.
 *
 * @param containing - Parses only the documents that contain this text.
 * @throws {YAMLError} If a document is not YAML. The message does not quote it.
 */
export function parseRendered(output: string, containing = ""): RenderedObject[] {
  const options = {
    uniqueKeys: false,
    schema: "failsafe",
    customTags,
    resolveKnownTags: false,
    prettyErrors: false,
    logLevel: "error",
  } as const;
  // Helm names the source once for each file in crds/, which may hold several documents.
  return output.split(/^(?=# Source: )/m).flatMap((file) => {
    const isTemplate = !/^# Source: [^/\n]+\/(charts\/[^/\n]+\/)*crds\//.test(file);
    return file
      .split(/^---(?=\s|$)/m)
      .filter((document) => document.includes(containing))
      .map((text) => parse(text, options))
      .flatMap((content) => (Array.isArray(content?.items) ? content.items : [content]))
      .filter((object) => typeof object?.kind === "string" && object.metadata)
      .map((object) => ({ object, isTemplate }));
  });
}

/** Lists the objects of a machine config's inline manifests. */
export function inlineObjectsIn(config: string): KubernetesObject[] {
  return readAll(documentsIn(config), "inlineManifests").flatMap((text) => {
    try {
      return parseRendered(String(text)).map(({ object }) => object);
    } catch (error) {
      // Talos renders no object from such a manifest either.
      if (error instanceof YAMLError) return [];
      throw error;
    }
  });
}
