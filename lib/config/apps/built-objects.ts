/** The output of kustomize, with each object traced back to the user's file. */
import { parseYaml } from "../../util/yaml.ts";
import { mappingAt, type SourceDocument, stringAt } from "./documents.ts";

/** An object that kustomize has built. It is parsed on demand, because CRDs take seconds. */
export interface BuiltObject {
  readonly kind: string | undefined;
  readonly yaml: string;
  /** The absolute path of its manifest, or of the kustomization that generates it. */
  readonly path: string;
  /** Returns the built content, at the place where the object was written. */
  read(): SourceDocument;
}

/** @see https://kubectl.docs.kubernetes.io/references/kustomize/kustomization/buildmetadata/ */
const originKey = "config.kubernetes.io/origin";
const originPattern = /^ {4}config\.kubernetes\.io\/origin: \|\n(?: {6}.*\n)+/m;

/**
 * Splits the output of kustomize, which always has the same indentation.
 *
 * @param findSource - Returns the file that the text of an origin annotation names.
 */
export function splitOutput(
  output: string,
  findSource: (origin: string) => SourceDocument,
): BuiltObject[] {
  return output
    .split(/^---\n/m)
    .filter(Boolean)
    .map((yaml) => {
      const source = findSource(originPattern.exec(yaml)?.[0] ?? "");
      const kind = /^kind: (.*)$/m.exec(yaml)?.[1];
      let document: SourceDocument | undefined;
      return { kind, yaml, path: source.path, read: () => (document ??= parse(source, yaml)) };
    });
}

function parse(source: SourceDocument, yaml: string): SourceDocument {
  const name = `kustomize's output for ${source.file}`;
  const content = parseYaml(name, yaml, { kubernetes: true, secret: true });
  const annotations = mappingAt(content, "metadata.annotations");
  delete annotations[originKey];
  if (Object.keys(annotations).length === 0) delete mappingAt(content, "metadata").annotations;
  return { ...source, line: findLine(source, content), content };
}

/** Returns the first line of the document that declares an object, which may have been renamed. */
function findLine({ text, line }: SourceDocument, content: unknown): number {
  const kind = `kind: ${stringAt(content, "kind")}`;
  const name = `name: ${stringAt(content, "metadata.name")}`;
  const documents = text.split(/^(?=---)/m);
  const ofKind = documents.filter((each) => each.split("\n").includes(kind));
  const found = ofKind.find((each) => each.includes(name)) ?? ofKind[0];
  if (!found) return line;
  const before = documents.slice(0, documents.indexOf(found)).join("");
  return before.split("\n").length + Number(found.startsWith("---"));
}
