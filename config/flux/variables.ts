/**
 * Flux's post-build variable substitution.
 *
 * @see https://fluxcd.io/flux/components/kustomize/kustomizations/#post-build-variable-substitution
 */
import { fieldAt, listAt, locate, mappingAt, type SourceDocument, stringAt } from "../documents.ts";
import { ConfigError, type Problem } from "../errors.ts";
import { isMapping, parseYaml, stringsIn } from "../yaml.ts";
import { findConfigMaps } from "./lookup.ts";
import { changesField, findChange, fluxKustomizationIn, type Patch } from "./patches.ts";
import { nearestTo, type Repository } from "./repository.ts";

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

/** A Flux Kustomization, followed by the patches that change it. */
type Scope = readonly Patch[];

const substituteFrom = "spec.postBuild.substituteFrom";

const expressions = /\$\$|\$\{([^}]*)\}/g;

/** Strings that YAML emitters quote. Flux substitutes in emitted YAML, so others change type. */
const needsQuotes = /^[\s!"#%&'*,>@[\]`{|}]|^[-?] |: | #|[:\s]$|\n/;

/** Substitutes the variables that apply to one document. */
export class Substitution {
  readonly #context: FluxContext;
  readonly #document: SourceDocument;
  /** For each way in which the document is included, its Flux Kustomization and the patches. */
  readonly #scopes: readonly Scope[];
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

    const value = this.#context.substitute[name] ?? this.#lookUp(name);
    const advice = `Add substitute: { ${name}: <value> } to ${this.#context.file}`;
    if (typeof value === "object") return { detail: `${value.unknown}. ${advice}` };
    if (value?.includes("${")) return { detail: `depends on another variable. ${advice}` };
    if (value !== undefined) return value.replaceAll("\n", "") || (fallback ?? "");
    if (fallback === undefined) return { detail: `has no value in the repository. ${advice}` };

    if (
      this.#scopes.some((scope) =>
        this.#candidatesFor(name, scope).some((found) => found.length === 0),
      )
    ) {
      const message = `${name} gets its default, but substituteFrom may set it in the cluster`;
      this.#context.warn(location, `${message}. ${advice}`);
    }
    return fallback;
  }

  #lookUp(name: string): Lookup {
    return agreeOn(
      this.#scopes.map((scope) => {
        const removal = scope.find((patch, index) =>
          removesVariables(patch, scope.slice(0, index)),
        );
        if (removal) return { unknown: `may be changed by ${locate(removal, "patches:")}` };
        const referenced = this.#candidatesFor(name, scope).map(agreeOn);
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

  /** For each `substituteFrom` entry, the variable's value in each object that it may refer to. */
  #candidatesFor(name: string, scope: Scope): Lookup[][] {
    // A merge patch replaces a custom resource's list instead of adding to it.
    const start = scope.findLastIndex(
      ({ content, operation }) => !operation && fieldAt(content, substituteFrom),
    );
    return scope
      .slice(Math.max(start, 0))
      .flatMap((owner) =>
        listAt(owner.content, substituteFrom).map((reference) =>
          readVariable(this.#context.repository, owner, reference, name),
        ),
      );
  }
}

/** Whether a patch does more to `postBuild` than set variables and sources. */
function removesVariables(patch: Patch, earlier: Scope): boolean {
  if (earlier.length === 0 || !changesField(patch, "spec.postBuild")) return false;
  const postBuild = JSON.stringify(fieldAt(patch.content, "spec.postBuild") ?? null);
  if (/(^|[:[])null|"\$patch"/.test(postBuild)) return true;

  const [path] = patch.operation?.paths ?? [];
  if (!path || /\.(substitute\.\w+|substituteFrom\.-)$/.test(path)) return false;
  return earlier.some(({ content }) => fieldAt(content, path.replace(/\.\d.*/, "")));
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

function readVariable(
  repository: Repository,
  owner: SourceDocument,
  reference: unknown,
  variable: string,
): Lookup[] {
  const name = stringAt(reference, "name") ?? "";
  if (stringAt(reference, "kind") === "Secret") {
    const secret = { unknown: `comes from the Secret ${name}, which phoebe does not read` };
    return nearestTo(owner.path, repository.find("Secret", name, owner)).map(({ content }) =>
      ["data", "stringData"].some((key) => variable in mappingAt(content, key))
        ? secret
        : undefined,
    );
  }

  const field = `data.${variable}`;
  const configMaps = repository.withoutUnlisted(findConfigMaps(repository, name, owner));
  const overlay = configMaps.find(
    (each) => each.isOverlay && fieldAt(each.content, field) !== undefined,
  );
  return nearestTo(owner.path, configMaps).map((configMap) => {
    const changedBy = overlay ?? findChange(repository, configMap, [field])?.owner;
    if (changedBy) return { unknown: `may be changed by ${locate(changedBy)}` };
    if (configMap.isOverlay) return { unknown: `may come from the base of ${locate(configMap)}` };
    return fieldAt(configMap.content, field)?.toString();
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
