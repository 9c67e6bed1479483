/** Looks up a variable in a Flux Kustomization's `postBuild`. */
import { attempt, UserError } from "../../../util/errors.ts";
import { valueAt } from "../../../util/values.ts";
import {
  fieldAt,
  kindOf,
  listAt,
  locate,
  objectNameOf,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { isKustomizationFile } from "../kustomize.ts";
import type { Repository } from "./repository.ts";
import type { Scope, Variable } from "./variables.ts";

/** Returns the object that Flux applies in the Kustomization's namespace. */
type FindSource = (kind: string, name: string) => SourceDocument | undefined;

/** Returns a Kustomization's variables, or undefined if it substitutes nothing, not even defaults. */
export function scopeOf(
  repository: Repository,
  { content }: SourceDocument,
  find: FindSource,
): Scope | undefined {
  const inline = fieldAt(content, "spec.postBuild.substitute");
  const references = listAt(content, "spec.postBuild.substituteFrom");
  const isAlways = fieldAt(content, "spec.postBuild.substituteStrategy") === "Always";
  if (!isAlways && Object.keys(inline ?? {}).length + references.length === 0) return undefined;

  return {
    lookUp(name) {
      const value = valueAt(inline, name);
      if (value !== undefined) return { status: "set", value: String(value ?? "") };
      return lastValueIn(references, (reference) => readSource(repository, reference, name, find));
    },
  };
}

/** The last source that sets a variable wins. */
function lastValueIn(references: unknown[], read: (reference: unknown) => Variable): Variable {
  let unseen: unknown;
  for (const reference of references.toReversed()) {
    const variable = read(reference);
    if (variable.status === "set" && unseen) return mayBeOverridden(unseen);
    if (variable.status === "set" || variable.status === "unknown") return variable;
    if (variable.status === "unseen") unseen ??= reference;
  }
  return { status: unseen ? "unseen" : "unset" };
}

const unknown = (reason: string): Variable => ({ status: "unknown", reason });

function mayBeOverridden(reference: unknown): Variable {
  const [kind, name] = ["kind", "name"].map((key) => stringAt(reference, key));
  return unknown(`may be overridden by the ${kind} ${name}, whose keys are not in the repository`);
}

function readSource(
  repository: Repository,
  reference: unknown,
  variable: string,
  find: FindSource,
): Variable {
  const kind = stringAt(reference, "kind") === "Secret" ? "Secret" : "ConfigMap";
  const name = stringAt(reference, "name") ?? "";
  const valueIn = ({ content }: SourceDocument) =>
    valueAt(content, "stringData", variable) ?? valueAt(content, "data", variable);
  const source = attempt(() => find(kind, name));
  if (source instanceof UserError)
    return unknown(`may come from the ${kind} ${name}, which cannot be read: ${source.message}`);

  if (!source) {
    // A script may apply it, or a controller may copy it from another namespace.
    const elsewhere = repository
      .declarationsOf(kind, name)
      .find((each) => isKustomizationFile(each.path) || valueIn(each) !== undefined);
    if (!elsewhere) return { status: "unseen" };
    const where = "which Flux does not apply in the Kustomization's namespace";
    return unknown(`may come from ${locate(elsewhere)}, ${where}`);
  }
  const value = valueIn(source);
  if (value === undefined)
    return { status: kind === "Secret" && isFilledLater(repository, name) ? "unseen" : "unset" };
  if (kind === "Secret")
    return unknown(`comes from the Secret ${name}, which phoebe does not read`);
  if (String(value).startsWith("ENC[")) return unknown(`is encrypted in ${source.file}`);
  return { status: "set", value: String(value) };
}

/** Whether an ExternalSecret fills a Secret. The one in the repository is then a placeholder. */
function isFilledLater(repository: Repository, name: string): boolean {
  return repository
    .search("ExternalSecret", name)
    .filter((each) => kindOf(each) === "ExternalSecret")
    .some((each) => (stringAt(each.content, "spec.target.name") ?? objectNameOf(each)) === name);
}
