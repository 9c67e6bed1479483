/**
 * Flux's post-build variable substitution.
 *
 * @see https://fluxcd.io/flux/components/kustomize/kustomizations/#post-build-variable-substitution
 */
import { fieldAt, listAt, locate, mappingAt, type SourceDocument, stringAt } from "../documents.ts";
import { ConfigError, type Problem } from "../errors.ts";
import { isMapping, parseYaml } from "../yaml.ts";
import { findConfigMaps } from "./lookup.ts";
import { fluxKustomizationIn } from "./patches.ts";
import { type Chain, nearestTo, type Repository } from "./repository.ts";

/** What it takes to read Flux's files for one `release.yaml` or `flux.yaml`. */
export interface FluxContext {
  readonly repository: Repository;
  /** The `release.yaml` or `flux.yaml`, for messages. */
  readonly file: string;
  /** Its `substitute` key. */
  readonly substitute: Readonly<Record<string, string>>;
  readonly warn: (location: string, message: string) => void;
}

/** The value of a variable, or why it cannot be known. Undefined if it is not set. */
type Lookup = string | { readonly unknown: string } | undefined;

const expressions = /\$\$|\$\{([^}]*)\}/g;

/** Strings that YAML emitters quote. Flux substitutes in emitted YAML, so others change type. */
const needsQuotes = /^[\s!"#%&'*,>@[\]`{|}]|^[-?] |: | #|[:\s]$|\n/;

/** Substitutes the variables that apply to one document. */
export class Substitution {
  readonly #context: FluxContext;
  readonly #document: SourceDocument;
  /** For each way in which the document is included, its Flux Kustomization and the patches. */
  readonly #scopes: readonly Chain[];
  readonly #unresolved = new Map<string, Problem>();

  constructor(context: FluxContext, document: SourceDocument) {
    const { repository } = context;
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

  /** Substitutes in a text that was written in `source`. */
  inText(text: string, source = this.#document): string {
    if (!text.includes("$") || !this.#isEnabled()) return text;
    return text.replace(expressions, (expression, body?: string) => {
      if (body === undefined) return "$";
      const location = locate(source, expression);
      const value = this.#evaluate(body, location);
      if (typeof value === "string") return value;
      this.#unresolved.set(expression, {
        path: `${location}: ${expression}`,
        repair: value.repair,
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
    return this.#scopes.flat().some(({ content }) => fieldAt(content, "spec.postBuild"));
  }

  #evaluate(body: string, location: string): string | { repair: string } {
    const [, name, fallback] = /^(\w+)(?:(?::=|:-|=)([^$]*))?$/.exec(body) ?? [];
    if (!name) return { repair: "is not supported. Use a plain variable, or one with a default" };

    const value = this.#context.substitute[name] ?? this.#lookUp(name);
    const advice = `Add substitute: { ${name}: <value> } to ${this.#context.file}`;
    if (typeof value === "object") return { repair: `${value.unknown}. ${advice}` };
    if (value?.includes("${")) return { repair: `depends on another variable. ${advice}` };
    if (value !== undefined) return value || (fallback ?? "");
    if (fallback === undefined) return { repair: `has no value in the repository. ${advice}` };

    if (this.#scopes.some((scope) => this.#sourcesOf(scope).some((found) => found.length === 0))) {
      const message = `${name} gets its default, but substituteFrom may set it in the cluster`;
      this.#context.warn(location, `${message}. ${advice}`);
    }
    return fallback;
  }

  #lookUp(name: string): Lookup {
    return agreeOn(
      this.#scopes.map((scope) => {
        const referenced = this.#sourcesOf(scope).map((candidates) =>
          agreeOn(candidates.map((variables) => variables[name])),
        );
        const inline = scope.map((owner) => this.#readInline(owner, name));
        return [...referenced, ...inline].findLast((value) => value !== undefined);
      }),
    );
  }

  /** A Kustomization is itself subject to its parent's substitution. */
  #readInline(owner: SourceDocument, name: string): string | undefined {
    const value = mappingAt(owner.content, "spec.postBuild.substitute")[name]?.toString();
    return value?.includes("${") ? new Substitution(this.#context, owner).inText(value) : value;
  }

  /** For each `substituteFrom` entry, the variables of each object that it may refer to. */
  #sourcesOf(scope: Chain): Record<string, Lookup>[][] {
    return scope.flatMap((owner) =>
      listAt(owner.content, "spec.postBuild.substituteFrom").map((reference) =>
        readVariables(this.#context.repository, owner, reference),
      ),
    );
  }
}

function agreeOn(values: readonly Lookup[]): Lookup {
  const distinct = new Set(values.map((value) => JSON.stringify(value)));
  return distinct.size > 1
    ? {
        unknown:
          "has different values in the repository; if that is by cluster, set cluster in flux.yaml",
      }
    : values[0];
}

function readVariables(
  repository: Repository,
  owner: SourceDocument,
  reference: unknown,
): Record<string, Lookup>[] {
  const name = stringAt(reference, "name") ?? "";
  if (stringAt(reference, "kind") !== "Secret")
    return nearestTo(owner.path, findConfigMaps(repository, name, owner)).map(({ content }) =>
      Object.fromEntries(
        Object.entries(mappingAt(content, "data")).map(([key, value]) => [key, String(value)]),
      ),
    );

  const secret = { unknown: `comes from the Secret ${name}, which phoebe does not read` };
  return nearestTo(owner.path, repository.find("Secret", name, owner)).map(({ content }) => {
    const keys = ["data", "stringData"].flatMap((field) => Object.keys(mappingAt(content, field)));
    return Object.fromEntries(keys.map((key) => [key, secret]));
  });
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
