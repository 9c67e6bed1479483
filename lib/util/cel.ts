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

/**
 * Compiles a boolean expression over variables of any type.
 *
 * @throws {CelError} If it has a syntax error, an unknown name, or another type.
 */
export async function compilePredicate(
  expression: string,
  variables: readonly string[],
): Promise<Predicate> {
  library ??= import("@marcbachmann/cel-js");
  const { Environment } = await library;
  // Like cel-go, allow lists that mix types.
  const environment = new Environment({ homogeneousAggregateLiterals: false });
  for (const name of variables) environment.registerVariable(name, "dyn");

  const { error, type } = environment.check(expression);
  if (error) throw celErrorOf(error);
  if (type !== "bool" && type !== "dyn") throw new CelError(`its result is ${type}, not bool`);
  const program = environment.parse(expression);

  return (values) => {
    const entries = Object.entries(values).map(([name, value]) => [name, toCel(value)]);
    let result: unknown;
    try {
      result = program(Object.fromEntries(entries));
    } catch (failure) {
      throw evaluationErrorOf(expression, failure as Failure);
    }
    if (typeof result !== "boolean") throw new CelError("its result is not a bool");
    return result;
  };
}

/** The library's messages go on with an excerpt of the expression. */
const celErrorOf = ({ message }: Error) => new CelError(message.split("\n")[0]);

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
 * Converts JSON as Kubernetes does: a whole number is an `int`, which the library represents as a
 * bigint. A Map can have any key, whereas the library rejects an object with a key `constructor`.
 */
function toCel(value: unknown): unknown {
  if (Number.isInteger(value)) return BigInt(value as number);
  if (Array.isArray(value)) return value.map(toCel);
  if (typeof value !== "object" || value === null) return value;
  return new Map(Object.entries(value).map(([key, item]) => [key, toCel(item)]));
}
