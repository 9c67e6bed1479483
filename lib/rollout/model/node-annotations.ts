/**
 * Reads and writes phoebe's annotations of a Node. node-state.ts gives them their meaning.
 *
 * A kubelet can write any annotation of its own Node. By claiming that phoebe has unfinished work
 * there, a worker could be changed before the control plane, or during a halt. Each annotation is
 * therefore written together with a mark: a label that holds a digest of the annotation, and that
 * NodeRestriction keeps a kubelet from setting or removing.
 *
 *   no mark               phoebe has not written the annotation, and ignores it.
 *   the digest matches    phoebe wrote the annotation.
 *   the digest differs    Someone has edited or removed what phoebe wrote.
 */
import { hash } from "node:crypto";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { markPrefix } from "../../machine-config/node-metadata.ts";
import { removeLineBreaks } from "../../util/lines.ts";

const keys = {
  cordoned: "phoebe.dev/cordoned",
  unverified: "phoebe.dev/unverified",
  installed: "phoebe.dev/installed",
  configHashes: "phoebe.dev/config-hashes",
  image: "phoebe.dev/image",
  generation: "phoebe.dev/generation",
} as const;

/** The short name of one of phoebe's annotations. */
export type AnnotationName = keyof typeof keys;

const names = Object.keys(keys) as AnnotationName[];

/** New values of annotations. `null` removes an annotation, and `undefined` leaves it alone. */
export type AnnotationUpdate = Partial<Record<AnnotationName, string | null>>;

/** Returns the key of a mark, which differs from the annotation's key only in its prefix. */
const markOf = (name: AnnotationName) => keys[name].replace(/^.*\//, markPrefix);

/** Whether a label is the mark of an annotation. */
export const isAnnotationMark = (label: string) => names.some((name) => markOf(name) === label);

/** A label's value has at most 63 characters. */
const digestOf = (value: string) => hash("sha256", value).slice(0, 48);

/** Stands for the value of an annotation that no longer matches its mark. */
export const alteredValue = "(altered)";

/**
 * Returns an annotation's value, by the rules at the top of this file.
 *
 * @returns Undefined if the annotation is absent or ignored, and `alteredValue` if the value that
 *   phoebe wrote is lost.
 */
export function readAnnotation(
  node: KubernetesNode | undefined,
  name: AnnotationName,
): string | undefined {
  const value = node?.metadata.annotations?.[keys[name]];
  const mark = node?.metadata.labels?.[markOf(name)];
  if (mark === undefined) return undefined;
  return value !== undefined && digestOf(value) === mark ? value : alteredValue;
}

/** Lists the keys of the annotations that no longer match their marks. */
export const alteredAnnotationsOf = (node: KubernetesNode | undefined): string[] =>
  names.filter((name) => readAnnotation(node, name) === alteredValue).map((name) => keys[name]);

/**
 * Returns the `metadata` of the JSON merge patch that updates a Node's annotations and their marks.
 * Undefined if the update changes nothing.
 */
export function annotationPatch(node: KubernetesNode | undefined, update: AnnotationUpdate) {
  const annotations: Record<string, string | null> = {};
  const labels: Record<string, string | null> = {};
  for (const name of Object.keys(update) as AnnotationName[]) {
    // The client removes line breaks from what it reads, which must still match the digest.
    const value = removeLineBreaks(update[name]);
    if (value === undefined || value === (readAnnotation(node, name) ?? null)) continue;
    annotations[keys[name]] = value;
    labels[markOf(name)] = value === null ? null : digestOf(value);
  }

  return Object.keys(annotations).length > 0 ? { annotations, labels } : undefined;
}
