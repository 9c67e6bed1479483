/**
 * Flux's post-build variable substitution. A variable whose value cannot be known becomes a marker.
 * It passes through patches and other variables like any value, and is refused only if it ends up
 * in something that phoebe uses.
 *
 * @see https://github.com/fluxcd/pkg/blob/main/kustomize/kustomize_varsub.go
 */
import { dirname } from "node:path";
import { assertNoProblems, type Problem } from "../../../util/config-error.ts";
import { isInside } from "../../../util/git.ts";
import { isMapping } from "../../../util/values.ts";
import { parseYaml } from "../../../util/yaml.ts";
import { fieldAt, locate, mappingAt, type SourceDocument } from "../documents.ts";
import type { Repository } from "./repository.ts";

/** What is known about a variable. */
export type Variable =
  | { readonly status: "set"; readonly value: string }
  | { readonly status: "unknown"; readonly reason: string }
  /** `unseen`: a source that is not in the repository may set it. */
  | { readonly status: "unset" | "unseen" };

/** The variables of one Flux Kustomization. */
export interface Scope {
  lookUp(name: string): Variable;
  /** Whether no Kustomization applies the document. In a bootstrap Secret, "pa$$word" is literal. */
  readonly isOutsideFlux?: boolean;
}

/** What a `release.yaml` or `flux.yaml` contributes to a substitution. */
export interface Overrides {
  /** That file, for messages. */
  readonly file: string;
  /** Its `substitute` key, which overrides the variables in the repository. */
  readonly substitute: Readonly<Record<string, string>>;
  /** Reports a default that the cluster may override. Without it, such a variable is unknown. */
  readonly warn?: (location: string, message: string) => void;
}

const expressions = /\$\$|\$\{([^}]*)\}/g;
const markers = /phoebe_unknown_(\d+)_/g;

/** Strings that YAML emitters quote. Flux substitutes in text, so unquoted ones can change type. */
const needsQuotes = /^[\s!"#%&'*,>@[\]`{|}]|^[-?] |: | #|[:\s]$|\n/;

/** Whether a value has anything that Flux would substitute. */
export const hasVariables = (value: unknown) => /\$[{$]/.test(JSON.stringify(value) ?? "");

/** Substitutes variables, and remembers what each marker stands for. */
export class Substitution {
  readonly #repository: Repository;
  readonly #unknowns: { expression: string; document: SourceDocument; detail: string }[] = [];

  constructor(repository: Repository) {
    this.#repository = repository;
  }

  /** Returns a document with its variables substituted. */
  apply(document: SourceDocument, scope: Scope, overrides: Overrides): SourceDocument {
    const isDisabled = ["metadata.labels", "metadata.annotations"]
      .map((path) => mappingAt(document.content, path))
      .some((entries) => entries["kustomize.toolkit.fluxcd.io/substitute"] === "disabled");
    if (isDisabled) return document;

    const inText = (text: string) =>
      text.replace(expressions, (expression, body: string | undefined, offset: number) => {
        if (body === undefined) return scope.isOutsideFlux && text[offset + 2] !== "{" ? "$$" : "$";
        const result = evaluate(body, scope, overrides, {
          isInSecret: fieldAt(document.content, "kind") === "Secret",
          locateExpression: () => this.#locate(document, expression),
        });
        if (typeof result === "string") return result;
        return `phoebe_unknown_${this.#unknowns.push({ expression, document, ...result }) - 1}_`;
      });
    const inValue = (value: unknown): unknown => {
      if (Array.isArray(value)) return value.map(inValue);
      if (isMapping(value))
        return Object.fromEntries(
          Object.entries(value).map(([key, item]) => [inText(key), inValue(item)]),
        );
      if (typeof value !== "string") return value;
      const text = inText(value);
      if (text === value || needsQuotes.test(value)) return text;
      return parseYaml(locate(document, value), text, { kubernetes: true }) ?? null;
    };
    return { ...document, content: inValue(document.content) };
  }

  /** @throws {ConfigError} Names the unknown variables that a value depends on. */
  assertKnown(subject: string, value: unknown): void {
    const problems: Problem[] = [];
    for (const [, index] of JSON.stringify(value ?? null).matchAll(markers)) {
      const unknown = this.#unknowns[Number(index)];
      if (!unknown) continue;
      const path = `${this.#locate(unknown.document, unknown.expression)}: ${unknown.expression}`;
      problems.push({ path, detail: unknown.detail });
    }
    assertNoProblems(subject, problems);
  }

  /** Replaces the markers in a value with the expressions that they stand for. */
  restore<T extends object>(value: T): T {
    const json = JSON.stringify(value).replace(markers, (marker, index: string) =>
      JSON.stringify(this.#unknowns[Number(index)]?.expression ?? marker).slice(1, -1),
    );
    return JSON.parse(json);
  }

  /** An expression that is not in the object's file comes from a generator's file, or a patch. */
  #locate(document: SourceDocument, expression: string): string {
    if (document.text.includes(expression)) return locate(document, expression);
    const found = this.#repository
      .search(expression)
      .filter(({ content }) => JSON.stringify(content).includes(expression));
    const nearby = found.find(({ path }) => isInside(dirname(document.path), path));
    return locate(nearby ?? (found.length === 1 ? found[0] : undefined) ?? document, expression);
  }
}

function evaluate(
  body: string,
  scope: Scope,
  { file, substitute, warn }: Overrides,
  { isInSecret, locateExpression }: { isInSecret: boolean; locateExpression: () => string },
): string | { detail: string } {
  const [, name, fallback] = /^(\w+)(?:(?::=|:-|=)([^$]*))?$/.exec(body) ?? [];
  if (!name) return { detail: "is not supported. Use a plain variable, or one with a default" };

  const variable: Variable = Object.hasOwn(substitute, name)
    ? { status: "set", value: String(substitute[name]) }
    : scope.lookUp(name);
  // A value in `substitute` would be committed as plain text.
  const advice = isInSecret
    ? "Replace it with an op:// reference, or put the value there and encrypt the file with SOPS"
    : `Add substitute: { ${name}: <value> } to ${file}`;
  if (variable.status === "set") return variable.value.replaceAll("\n", "") || (fallback ?? "");
  if (variable.status === "unknown") return { detail: `${variable.reason}. ${advice}` };
  if (fallback === undefined) return { detail: `has no value in the repository. ${advice}` };
  if (variable.status === "unset") return fallback;

  const risk = "but substituteFrom may set it in the cluster";
  if (!warn) return { detail: `has a default, ${risk}. ${advice}` };
  warn(locateExpression(), `${name} gets its default, ${risk}. ${advice}`);
  return fallback;
}
