import { distance, closest as nearest } from "fastest-levenshtein";
import type { z } from "zod";
import { UserError } from "../clients/errors.ts";

export { UserError };

/** One thing that is wrong in a file: where, what it is, and what to do. */
export interface Problem {
  path: string;
  value?: unknown;
  repair: string;
}

/** Everything that is wrong with one file or with the configuration. */
export class ConfigError extends UserError {
  readonly problems: readonly Problem[];

  constructor(subject: string, problems: readonly Problem[]) {
    const count = problems.length === 1 ? "one problem" : `${problems.length} problems`;
    super(`${subject}: ${count}\n${problems.map(describe).join("\n")}`);
    this.problems = problems;
  }
}

/** Reads several things and reports everything that is wrong with them at once. */
export class Errors {
  readonly #messages: string[] = [];

  /** What was read; undefined where something is wrong with it. */
  read<T>(read: () => T): T | undefined {
    try {
      return read();
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      this.#messages.push(error.message);
      return undefined;
    }
  }

  /** The same for what takes a while. */
  async wait<T>(answer: Promise<T>): Promise<T | undefined> {
    const [result] = await Promise.allSettled([answer]);
    return this.read(() => {
      if (result.status === "rejected") throw result.reason;
      return result.value;
    });
  }

  throwIfAny(): void {
    if (this.#messages.length > 0) throw new UserError([...new Set(this.#messages)].join("\n"));
  }
}

function describe({ path, value, repair }: Problem): string {
  if (value === undefined) return `  ${path}: ${repair}`;
  const text = JSON.stringify(value);
  return `  ${path}: ${text.length > 200 ? `${text.slice(0, 200)}…` : text}: ${repair}`;
}

/** Parses a value by its schema. With `secret`, no problem shows a value. */
export function parseWith<S extends z.ZodType>(
  schema: S,
  input: unknown,
  file: string,
  { secret = false }: { secret?: boolean } = {},
): z.output<S> {
  const parsed = schema.safeParse(input);
  if (parsed.success) return parsed.data;
  throw new ConfigError(file, problemsOf(parsed.error, input, schema, secret));
}

/** A schema's objections, in words for a person. */
function problemsOf(
  error: z.ZodError,
  input: unknown,
  schema: z.ZodType,
  secret = false,
): Problem[] {
  return error.issues.flatMap((issue) => {
    // Of several allowed forms, the one that was meant says more than "none of them".
    const meant =
      issue.code === "invalid_union"
        ? issue.errors.find((branch) => branch.some(({ path }) => path.length > 0))
        : undefined;
    const issues = meant?.map((inner) => ({ ...inner, path: [...issue.path, ...inner.path] })) ?? [
      issue,
    ];
    return issues.flatMap((found) => {
      const path = pathOf(found.path) || "the file";
      if (found.code === "unrecognized_keys") {
        const known = keysAt(schema, found.path);
        return found.keys.map((key) => ({
          path: secret && !closest(key, known) ? path : pathOf([...found.path, key]),
          repair: `is not a known key${didYouMean(key, known, `; known are ${known.join(", ")}`)}`,
        }));
      }
      const value = found.path.reduce<unknown>(
        (at, step) => (at as Record<PropertyKey, unknown> | null | undefined)?.[step],
        input,
      );
      const expected = found.message
        .replace(/^Invalid (input|option): /, "")
        .replace(/, received undefined$/, "");
      if (value === undefined) return { path, repair: `is missing: ${expected}` };
      return secret ? { path, repair: expected } : { path, value, repair: expected };
    });
  });
}

/** `nodes[0].address` of ["nodes", 0, "address"]. */
export function pathOf(path: readonly PropertyKey[]): string {
  return path.reduce<string>((text, step) => {
    if (typeof step === "number") return `${text}[${step}]`;
    return text ? `${text}.${String(step)}` : String(step);
  }, "");
}

/** The keys that a schema knows at a path. */
function keysAt(schema: z.ZodType, path: readonly PropertyKey[]): string[] {
  type Schema = {
    shape?: Record<string, Schema>;
    element?: Schema;
    options?: Schema[];
    unwrap?: () => Schema;
  };
  const formsOf = (one: Schema | undefined): Schema[] => {
    if (!one) return [];
    if (one.options && !one.shape) return one.options.flatMap(formsOf);
    return one.shape || one.element || !one.unwrap ? [one] : formsOf(one.unwrap());
  };
  const at = path.reduce<Schema[]>(
    (forms, step) =>
      forms.flatMap((form) =>
        formsOf(typeof step === "number" ? form.element : form.shape?.[String(step)]),
      ),
    formsOf(schema as unknown as Schema),
  );
  return at.flatMap(({ shape = {} }) => Object.keys(shape));
}

/** Ends a sentence about an unknown word with the one that was probably meant, or else with `otherwise`. */
export function didYouMean(word: string, known: readonly string[], otherwise = ""): string {
  const meant = closest(word, known);
  return meant ? `; did you mean ${meant}?` : otherwise;
}

function closest(word: string, known: readonly string[]): string | undefined {
  const best = known.length > 0 ? nearest(word.toLowerCase(), known) : undefined;
  return best && distance(word.toLowerCase(), best.toLowerCase()) <= Math.max(2, word.length / 3)
    ? best
    : undefined;
}
