/** Quotes text, so that every YAML parser and every reader of a message sees the same value. */

/** Quotes a name from a cluster if it has unusual characters, such as a line break. */
export const quoteIfUnusual = (name: string) =>
  /^[\w./-]+$/.test(name) ? name : toPortableJson(name);

/** Encodes JSON, and also escapes what Go's YAML parser would refuse or fold as a line break. */
export function toPortableJson(
  value: unknown,
  replacer?: (key: string, value: unknown) => unknown,
): string {
  return JSON.stringify(value, replacer).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** Quotes a string, so that every YAML parser reads it alike. */
export const quoteScalar = (value: string) => toPortableJson(value);
