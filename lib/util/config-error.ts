/** Validation errors that say what is wrong, where, and how to fix it. */

import { closest, distance } from "fastest-levenshtein";
import type { z } from "zod";
import { UncheckedError, UserError } from "./errors.ts";
import { redacted, truncate } from "./redact.ts";

/** Longer values are truncated in messages. */
const maxValueLength = 200;
/** A file that is no YAML at all, such as a log, has a problem in every line. */
const maxListed = 30;

/** Joins the lines of a list that may be too long to be printed whole. */
const listFirst = (lines: readonly string[], count: number, indent = "") =>
  [...lines, ...(count > lines.length ? [`${indent}and ${count - lines.length} more`] : [])].join(
    "\n",
  );

/** One validation error or warning. It is printed as `<path>: <value>: <detail>`. */
export interface Problem {
  /** A key such as `nodes[0].address`, or a file and line. */
  path: string;
  /** The offending value. Omit it if it may be secret. */
  value?: unknown;
  /** What is wrong, and how to fix it. */
  detail: string;
}

/** All problems found in one subject, which is usually a file. */
export class ConfigError extends UserError {
  readonly problems: readonly Problem[];

  constructor(subject: string, problems: readonly Problem[]) {
    const count = problems.length === 1 ? "one problem" : `${problems.length} problems`;
    const lines = problems.slice(0, maxListed).map(formatProblem);
    super(`${subject}: ${count}\n${listFirst(lines, problems.length, "  ")}`);
    this.problems = problems;
  }
}

/**
 * Reports problems that may repeat, as those of a patch do for each of its nodes.
 *
 * @throws {ConfigError} Lists each distinct problem once, if there is any.
 */
export function assertNoProblems(subject: string, problems: readonly Problem[]): void {
  const distinct = new Map(problems.map((problem) => [formatProblem(problem), problem]));
  if (distinct.size > 0) throw new ConfigError(subject, [...distinct.values()]);
}

/** Matches the `:password@` of a URL in JSON, even of an invalid URL, but not an image's digest. */
const urlPassword = /:(?!\/\/)(?:\\.|[^"\\])*@(?!sha256:)/g;

/** Matches a URL's login that has no password, and so may be a token. */
const urlToken = /(?<=https?:\/\/)[^:/"]+(?=@)/g;

function formatProblem({ path: wholePath, value, detail }: Problem): string {
  const path =
    wholePath.length > 2 * maxValueLength ? truncate(wholePath, maxValueLength) : wholePath;
  if (value === undefined) return `  ${path}: ${detail}`;
  const shown = JSON.stringify(value)
    .replace(urlPassword, `:${redacted}@`)
    .replace(urlToken, redacted);
  return `  ${path}: ${truncate(shown, maxValueLength)}: ${detail}`;
}

/**
 * Collects the UserErrors of independent checks, so that they are reported together.
 * Any other error is a bug and is rethrown immediately.
 */
export class ErrorCollector {
  readonly #errors: UserError[] = [];

  get hasErrors(): boolean {
    return this.#errors.length > 0;
  }

  /** Returns the function's result, or records its UserError and returns undefined. */
  collect<T>(action: () => T): T | undefined {
    try {
      return action();
    } catch (error) {
      return this.add(error);
    }
  }

  /** Returns the promise's value, or records its UserError and returns undefined. */
  collectAsync<T>(promise: Promise<T>): Promise<T | undefined> {
    return promise.catch((error) => this.add(error));
  }

  /**
   * @throws {UserError} With every recorded message, if there is any. It is an `UncheckedError`
   *   only if all of them were. Its `cause` is the list of the recorded errors.
   */
  throwIfAny(): void {
    if (this.#errors.length === 0) return;
    const messages = [...new Set(this.#errors.map(({ message }) => message))];
    const message = listFirst(messages.slice(0, maxListed), messages.length);
    const isUnchecked = this.#errors.every((error) => error instanceof UncheckedError);
    const options = { cause: this.#errors };
    throw isUnchecked ? new UncheckedError(message, options) : new UserError(message, options);
  }

  /** Records a UserError, and throws any other error. */
  add(error: unknown): undefined {
    if (!(error instanceof UserError)) throw error;
    this.#errors.push(error);
  }
}

/**
 * Validates a value against a schema.
 *
 * @param file - Where the value came from, for the error message.
 * @param options.secret - Keeps the input's values out of the error message.
 * @throws {ConfigError} Lists every violation.
 */
export function parseWith<S extends z.ZodType>(
  schema: S,
  input: unknown,
  file: string,
  { secret = false }: { secret?: boolean } = {},
): z.output<S> {
  const result = schema.safeParse(input);
  if (result.success) return result.data;

  const problems = result.error.issues
    .flatMap(expandUnion)
    .flatMap((issue) =>
      issue.code === "unrecognized_keys"
        ? describeUnknownKeys(issue, schema, secret)
        : describeInvalidValue(issue, input, secret),
    );
  throw new ConfigError(file, problems);
}

/** Replaces "matches no alternative" with the issues of the alternative that matched in part. */
function expandUnion(issue: z.core.$ZodIssue): z.core.$ZodIssue[] {
  if (issue.code !== "invalid_union") return [issue];
  const intended = issue.errors.find((branch) => branch.some(({ path }) => path.length > 0));
  return intended?.map((inner) => ({ ...inner, path: [...issue.path, ...inner.path] })) ?? [issue];
}

function describeUnknownKeys(
  { path, keys }: z.core.$ZodIssueUnrecognizedKeys,
  schema: z.ZodType,
  secret: boolean,
): Problem[] {
  const validKeys = keysAt(schema, path);
  return keys.map((key) => {
    // A missing colon can turn a secret value into a key. In a secret file, an unknown key is
    // therefore shown only if it resembles a valid key.
    const mayBeSecret = secret && !findSimilar(key, validKeys);
    const hint = didYouMean(key, validKeys, `; valid keys: ${validKeys.join(", ")}`);
    return {
      path: formatKeyPath(mayBeSecret ? path : [...path, key]) || "the file",
      detail: `is not a known key${hint}`,
    };
  });
}

function describeInvalidValue(issue: z.core.$ZodIssue, input: unknown, secret: boolean): Problem {
  const path = formatKeyPath(issue.path) || "the file";
  const value = issue.path.reduce<unknown>(
    (parent, key) => (parent as Record<PropertyKey, unknown> | null | undefined)?.[key],
    input,
  );
  const detail = issue.message
    .replace(/^Invalid (input|option): /, "")
    .replace(/, received undefined$/, "");

  if (value === undefined) return { path, detail: `is missing: ${detail}` };
  return secret ? { path, detail } : { path, value, detail };
}

/** Formats `["nodes", 0, "address"]` as `nodes[0].address`. */
export function formatKeyPath(path: readonly PropertyKey[]): string {
  return path.reduce<string>((text, key) => {
    if (typeof key === "number") return `${text}[${key}]`;
    return text ? `${text}.${String(key)}` : String(key);
  }, "");
}

/** The properties by which zod's object, array, union and wrapper schemas expose their children. */
interface SchemaNode {
  shape?: Record<string, SchemaNode>;
  element?: SchemaNode;
  options?: SchemaNode[];
  unwrap?: () => SchemaNode;
}

/** Returns the keys that a schema allows in the object at a path. */
function keysAt(schema: z.ZodType, path: readonly PropertyKey[]): string[] {
  let candidates = alternativesOf(schema as SchemaNode);
  for (const key of path) {
    candidates = candidates.flatMap(({ element, shape }) =>
      alternativesOf(typeof key === "number" ? element : shape?.[String(key)]),
    );
  }
  return candidates.flatMap(({ shape = {} }) => Object.keys(shape));
}

/** Flattens unions and strips wrappers such as `optional()`. */
function alternativesOf(schema: SchemaNode | undefined): SchemaNode[] {
  if (!schema) return [];
  if (schema.shape || schema.element) return [schema];
  return schema.options?.flatMap(alternativesOf) ?? alternativesOf(schema.unwrap?.());
}

/** Returns "; did you mean <candidate>?" if the word looks like a typo, or else `fallback`. */
export function didYouMean(word: string, candidates: readonly string[], fallback = ""): string {
  const similar = findSimilar(word, candidates);
  return similar ? `; did you mean ${similar}?` : fallback;
}

/** Returns the candidate of which the word looks like a typo. */
export function findSimilar(word: string, candidates: readonly string[]): string | undefined {
  if (candidates.length === 0) return undefined;
  const best = closest(word.toLowerCase(), candidates);
  const maxEdits = Math.max(2, word.length / 3);
  return distance(word.toLowerCase(), best.toLowerCase()) <= maxEdits ? best : undefined;
}
