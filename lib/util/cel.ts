/**
 * Compiles and evaluates expressions in the Common Expression Language. The library is imported on
 * demand, because most runs evaluate nothing.
 *
 * @see https://cel.dev
 */
import { UserError } from "./errors.ts";

/** An expression is invalid, or has no boolean result for its input. The message is one line. */
export class CelError extends UserError {}

/**
 * Evaluates an expression for JSON values of its variables.
 *
 * @throws {CelError} For example if it selects a field that is absent.
 */
export type Predicate = (values: Readonly<Record<string, unknown>>) => boolean;

let library: Promise<typeof import("@marcbachmann/cel-js")> | undefined;

/** Matches a string or a comment, or else the name in a call of a function, which it captures. */
const stringOrCall =
  /\b[rR][bB]?("""|'''|"|').*?\1|("""|'''|"|')(?:\\.|.)*?\2|\/\/[^\n]*|\b(\w+)(?=\s*\()/gs;

/**
 * The library's functions cannot be replaced, so an expression calls these instead. Each name keeps
 * its length, and so the offsets of errors stay right.
 */
const ownNames: Readonly<Record<string, string>> = { matches: "re2Find", has: "set" };

const withOwn = (expression: string, names: readonly string[]) =>
  expression.replace(stringOrCall, (match, _raw, _quote, name) =>
    names.includes(name) ? (ownNames[name] as string) : match,
  );

/** Creates an environment with `re2Find`. CEL has RE2's syntax, and the library has JavaScript's. */
async function environmentFor(expression: string, unlistedVariablesAreDyn = false) {
  library ??= import("@marcbachmann/cel-js");
  const { Environment } = await library;
  // Like cel-go, allow lists that mix types.
  const options = { homogeneousAggregateLiterals: false, unlistedVariablesAreDyn };
  const environment = new Environment(options);
  if (!expression.includes("matches")) return environment;
  const { RE2JS } = await import("re2js");
  const find = (text: string, pattern: string) => RE2JS.compile(pattern).matcher(text).find();
  return environment
    .registerFunction("string.re2Find(string): bool", find)
    .registerFunction("re2Find(string, string): bool", find);
}

/**
 * Compiles a boolean expression over variables of any type.
 *
 * @throws {CelError} If it has a syntax error, an unknown name, or another type.
 */
export async function compilePredicate(
  expression: string,
  variables: readonly string[],
): Promise<Predicate> {
  const environment = await environmentFor(expression);
  for (const name of variables) environment.registerVariable(name, "dyn");

  const source = withOwn(expression, ["matches"]);
  const { error, type } = environment.check(source);
  if (error) throw celErrorOf(error);
  if (type !== "bool" && type !== "dyn") throw new CelError(`its result is ${type}, not bool`);
  return predicateOf(expression, environment.parse(source), BigInt);
}

/**
 * Compiles an expression as Talos does for its resources, which are protobuf messages: each number
 * is a `uint`, and `has()` is false for a field with its zero value. An error in the expression is
 * only reported by the predicate.
 *
 * @param functions - Further functions, by their signatures.
 */
export async function compileSelector(
  expression: string,
  functions: Readonly<Record<string, (...args: string[]) => boolean>>,
): Promise<Predicate> {
  const environment = await environmentFor(expression, true);
  const isSet = (value: unknown) =>
    Array.isArray(value) ? value.length > 0 : Boolean(value?.valueOf());
  environment.registerFunction("set(dyn): bool", isSet);
  environment.registerFunction("int(uint): int", (value) => BigInt(value.valueOf()));
  for (const [signature, implementation] of Object.entries(functions))
    environment.registerFunction(signature, implementation);
  const source = withOwn(expression, ["matches", "has"]);
  const toUint = (value: number | bigint) => environment.evaluate(`${value}u`);
  return predicateOf(expression, (values) => environment.evaluate(source, values), toUint);
}

type ToInteger = (value: number | bigint) => unknown;

function predicateOf(
  expression: string,
  program: (values: Record<string, unknown>) => unknown,
  toInteger: ToInteger,
): Predicate {
  return (values) => {
    let result: unknown;
    try {
      const entries = Object.entries(values).map(([name, value]) => [
        name,
        toCel(value, toInteger),
      ]);
      result = program(Object.fromEntries(entries));
    } catch (failure) {
      throw evaluationErrorOf(expression, failure as Failure);
    }
    if (typeof result !== "boolean") throw new CelError("its result is not a bool");
    return result;
  };
}

/** The library's messages go on with an excerpt of the expression. */
const celErrorOf = ({ message }: Error) =>
  new CelError(message.split("\n")[0]?.replace("re2Find", "matches"));

/** The library's errors have a code such as `no_such_key`, and offsets in the expression. */
interface Failure {
  readonly code?: string;
  readonly range?: { readonly start: number; readonly end: number };
}

/** Quotes the expression instead of the library's message, which may quote a value of a Secret. */
function evaluationErrorOf(expression: string, { code, range }: Failure): CelError {
  const problem = code?.replaceAll("_", " ") ?? "invalid argument";
  const place = range && expression.slice(range.start, range.end).replace(/\s+/g, " ");
  return new CelError(place ? `${problem}: ${place}` : problem);
}

/**
 * Converts JSON as Kubernetes does, for which a whole number is an integer. A Map can have any key,
 * whereas the library rejects an object with a key `constructor`.
 */
function toCel(value: unknown, toInteger: ToInteger): unknown {
  if (typeof value === "bigint" || Number.isInteger(value)) return toInteger(value as number);
  if (Array.isArray(value)) return value.map((item) => toCel(item, toInteger));
  if (typeof value !== "object" || value === null) return value;
  return new Map(Object.entries(value).map(([key, item]) => [key, toCel(item, toInteger)]));
}
