/**
 * Builds the arguments of a program. Names from the user's files and from a cluster end up among
 * them, and one such as `--post-renderer=sh` would run code. So only source code can write an option.
 */
import { UserError } from "../util/errors.ts";

declare const checked: unique symbol;

/** A program's arguments, in which every option was written in source code. See {@link argv}. */
export type Arguments = readonly string[] & { readonly [checked]: true };

/** Arguments to insert. `false` and `undefined` stand for none. */
type Fragment = Arguments | false | undefined | readonly Fragment[];
type Value = string | number | Fragment;

const results = new WeakSet<object>();

/**
 * Splits a template at its own white space. A value is never split, and never becomes an option,
 * unless it is itself a result of `argv`.
 *
 * ```ts
 * argv`install ${name} --namespace=${namespace} ${wait && argv`--wait`}`
 * ```
 *
 * @throws {UserError} If a value would begin an argument with "-".
 */
export function argv(template: TemplateStringsArray, ...values: readonly Value[]): Arguments {
  const remaining = [...values];
  // No argument can contain a NUL, so it can mark the places of the values.
  const words = template.join("\0").split(/\s+/).filter(Boolean);
  const result = words.flatMap((word) => {
    if (word === "\0") return expand(remaining.shift());
    if (/^-[^=]*\0/.test(word)) throw new Error("An option's name cannot contain a value");
    const text = word.replaceAll("\0", () => String(remaining.shift()));
    return word.startsWith("\0") ? expand(text) : [text];
  });
  results.add(result);
  return result as readonly string[] as Arguments;
}

function expand(value: Value): readonly string[] {
  if (value === false || value === undefined) return [];
  if (Array.isArray(value)) return results.has(value) ? value : value.flatMap(expand);
  const text = String(value);
  if (!text.startsWith("-")) return [text];
  throw new UserError(
    `"${text}" cannot be passed to a program, which would take it for an option. Rename it.`,
  );
}
