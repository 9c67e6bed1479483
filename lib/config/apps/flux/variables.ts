/**
 * Flux's post-build variable substitution. A chain is the list of kustomizations through which a
 * file is included. An owner is the Flux Kustomization, or the patch to one, that declares a field.
 *
 * @see https://fluxcd.io/flux/components/kustomize/kustomizations/#post-build-variable-substitution
 */

import { ConfigError, type Problem } from "../../../util/config-error.ts";
import { isMapping, parseYaml, stringsIn } from "../../../util/yaml.ts";
import { fieldAt, listAt, locate, mappingAt, type SourceDocument } from "../documents.ts";
import { findPathChange } from "./patched-paths.ts";
import { changesField, fluxKustomizationIn, type KustomizePatch } from "./patches.ts";
import { hasVariablePath, Repository } from "./repository.ts";
import {
  commonValueOf,
  type Lookup,
  lastValueIn,
  readSource,
  type VariableSource,
} from "./substitute-from.ts";

/** The context for reading Flux's files for one `release.yaml` or `flux.yaml`. */
export interface FluxContext {
  readonly repository: Repository;
  /** The `release.yaml` or `flux.yaml`, for messages. */
  readonly file: string;
  /** The variables in that file's `substitute` key, which override those in the repository. */
  readonly substitute: Readonly<Record<string, string>>;
  readonly warn: (location: string, message: string) => void;
}

/** A Flux Kustomization, followed by the patches that change it. */
type Scope = readonly KustomizePatch[];

const substituteFrom = "spec.postBuild.substituteFrom";

const expressions = /\$\$|\$\{([^}]*)\}/g;

/** Strings that YAML emitters quote. Flux substitutes in text, so unquoted ones can change type. */
const needsQuotes = /^[\s!"#%&'*,>@[\]`{|}]|^[-?] |: | #|[:\s]$|\n/;

/** Substitutes the variables that apply to one document. */
export class Substitution {
  readonly #context: FluxContext;
  readonly #document: SourceDocument;
  /** For each way in which the document is included, its Flux Kustomization and the patches. */
  readonly #scopes: readonly Scope[];
  readonly #pending: readonly string[];
  readonly #unresolved = new Map<string, Problem>();

  /** @param pending - The inline variables that are being evaluated, to detect cycles. */
  constructor(context: FluxContext, document: SourceDocument, pending: readonly string[] = []) {
    const { repository } = context;
    this.#pending = pending;
    this.#context = context;
    this.#document = document;
    this.#scopes = repository
      .chainsTo(document.path)
      .map((chain) => fluxKustomizationIn(repository, chain))
      .filter((scope) => scope.length > 0);
  }

  /** Substitutes in the keys and strings of a value. Unknown variables stay as written. */
  inValue(value: unknown): unknown {
    if (Array.isArray(value)) return value.map((item) => this.inValue(item));
    if (isMapping(value))
      return Object.fromEntries(
        Object.entries(value).map(([key, item]) => [this.inText(key), this.inValue(item)]),
      );
    if (typeof value !== "string") return value;

    const text = this.inText(value);
    if (text === value || needsQuotes.test(value)) return text;
    return parseYaml(locate(this.#document, value), text, { kubernetes: true }) ?? null;
  }

  /** Substitutes the variables in a string that comes from `source`. */
  inText(text: string, source = this.#document): string {
    if (!text.includes("$") || !this.#isEnabled()) return text;
    return text.replace(expressions, (expression, body: string | undefined, offset: number) => {
      // In a file that Flux does not apply, such as a bootstrap Secret, "pa$$word" is literal.
      const isEscape = this.#scopes.length > 0 || text[offset + 2] === "{";
      if (body === undefined) return isEscape ? "$" : expression;
      const location = locate(source, expression);
      const value = this.#evaluate(body, location);
      if (typeof value === "string") return value;
      this.#unresolved.set(expression, {
        path: `${location}: ${expression}`,
        detail: value.detail,
      });
      return expression;
    });
  }

  /** @throws {ConfigError} Names the unknown variables that remain in a result. */
  assertResolved(result: unknown): void {
    const text = JSON.stringify(result ?? null);
    const problems = [...this.#unresolved]
      .filter(([expression]) => text.includes(JSON.stringify(expression).slice(1, -1)))
      .map(([, problem]) => problem);
    if (problems.length > 0) throw new ConfigError(this.#context.file, problems);
  }

  #isEnabled(): boolean {
    const isDisabled = ["metadata.labels", "metadata.annotations"]
      .map((path) => mappingAt(this.#document.content, path))
      .some((entries) => entries["kustomize.toolkit.fluxcd.io/substitute"] === "disabled");
    if (isDisabled) return false;
    if (this.#scopes.length === 0 || Object.keys(this.#context.substitute).length > 0) return true;
    // Without any variable, Flux does not even apply defaults.
    return this.#scopes
      .flat()
      .some(({ content }) => stringsIn(fieldAt(content, "spec.postBuild")).length > 0);
  }

  #evaluate(body: string, location: string): string | { detail: string } {
    const [, name, fallback] = /^(\w+)(?:(?::=|:-|=)([^$]*))?$/.exec(body) ?? [];
    if (!name) return { detail: "is not supported. Use a plain variable, or one with a default" };

    const { substitute } = this.#context;
    const value = Object.hasOwn(substitute, name) ? substitute[name] : this.#lookUp(name);
    const advice = `Add substitute: { ${name}: <value> } to ${this.#context.file}`;
    if (typeof value === "object") return { detail: `${value.unknown}. ${advice}` };
    if (value?.includes("${")) return { detail: `depends on another variable. ${advice}` };
    if (value !== undefined) return value.replaceAll("\n", "") || (fallback ?? "");
    if (fallback === undefined) return { detail: `has no value in the repository. ${advice}` };

    const sources = this.#scopes.flatMap((scope) => this.#sourcesFor(name, scope));
    if (sources.some(({ isExternal }) => isExternal)) {
      const message = `${name} gets its default, but substituteFrom may set it in the cluster`;
      this.#context.warn(location, `${message}. ${advice}`);
    }
    return fallback;
  }

  #lookUp(name: string): Lookup {
    const chains = this.#context.repository.chainsTo(this.#document.path);
    const withUnknownPath = chains.flat().find(hasVariablePath);
    if (withUnknownPath)
      return { unknown: `depends on the unknown path at ${locate(withUnknownPath, "path:")}` };
    const change = findPathChange(this.#context.repository, this.#document);
    if (change)
      return { unknown: `depends on the path set at ${locate(change.owner, `${change.key}:`)}` };

    return commonValueOf(
      this.#scopes.map((scope) => {
        const removal = scope.find((patch, index) =>
          removesVariables(patch, scope.slice(0, index)),
        );
        if (removal) return { unknown: `may be changed by ${locate(removal, "patches:")}` };
        const inline = scope.map((owner) => this.#readInline(owner, name));
        return (
          inline.findLast((value) => value !== undefined) ??
          lastValueIn(this.#sourcesFor(name, scope))
        );
      }),
    );
  }

  /**
   * Reads a variable from a Kustomization's `postBuild.substitute`. The value may itself contain
   * variables, which the parent Kustomization substitutes.
   */
  #readInline(owner: SourceDocument, name: string): string | undefined {
    const value = fieldAt(owner.content, `spec.postBuild.substitute.${name}`)?.toString();
    const key = `${locate(owner)} ${name}`;
    if (!value?.includes("${") || this.#pending.includes(key)) return value;
    return new Substitution(this.#context, owner, [...this.#pending, key]).inText(value);
  }

  #sourcesFor(name: string, scope: Scope): VariableSource[] {
    const { repository } = this.#context;
    const kustomization = scope[0] as KustomizePatch;
    // A merge patch replaces a custom resource's list instead of adding to it.
    const start = scope.findLastIndex(
      ({ content, operation }) => !operation && fieldAt(content, substituteFrom),
    );
    return scope
      .slice(Math.max(start, 0))
      .flatMap((owner) =>
        listAt(owner.content, substituteFrom).map((reference) =>
          readSource(repository, { kustomization, owner, reference }, name),
        ),
      );
  }
}

/** Whether a patch may remove variables or sources from a Flux Kustomization's `postBuild`. */
function removesVariables(patch: KustomizePatch, earlier: Scope): boolean {
  if (earlier.length === 0 || !changesField(patch, "spec.postBuild")) return false;
  if (patch.isUncertain) return true;
  const postBuild = JSON.stringify(fieldAt(patch.content, "spec.postBuild") ?? null);
  if (/(^|[:[])null|"\$patch"/.test(postBuild)) return true;

  const [path] = patch.operation?.paths ?? [];
  if (!path || /\.(substitute\.\w+|substituteFrom\.-)$/.test(path)) return false;
  return earlier.some(({ content }) => fieldAt(content, path.replace(/\.\d.*/, "")));
}

/** Opens the repository around the project in `root`. */
export const openRepository = (root: string) => new Repository(root, substituteInPath);

function substituteInPath(repository: Repository, owner: SourceDocument, path: string): string {
  const warnings: string[] = [];
  const warn = (location: string) => warnings.push(location);
  const context = { repository, file: owner.file, substitute: {}, warn };
  const substituted = new Substitution(context, owner).inText(path);
  // A warning means that the cluster may override a default, so leave the path unresolved.
  return warnings.length > 0 ? path : substituted;
}

/**
 * Returns a document as Flux applies it.
 *
 * @throws {ConfigError} If a variable is unknown.
 */
export function substituteAll(context: FluxContext, document: SourceDocument): SourceDocument {
  if (!JSON.stringify(document.content).includes("$")) return document;
  const substitution = new Substitution(context, document);
  const content = substitution.inValue(document.content);
  substitution.assertResolved(content);
  return { ...document, content };
}
