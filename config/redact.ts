/** Removes known secrets from text. */

/** What messages show instead of a secret. */
export const redacted = "(redacted)";

/** Returns the ways in which a message may quote a secret: verbatim, escaped, or on one line. */
function spellingsOf(secret: string): string[] {
  return [secret, secret.trim()].flatMap((text) => [
    text,
    JSON.stringify(text).slice(1, -1),
    text.replace(/\n(\s*\n)?/g, " "),
    text.replace(/\s+/g, " "),
  ]);
}

/** Replaces every spelling of the secrets. The longest go first, since one may contain another. */
export function replaceSecrets(
  text: string,
  secrets: readonly string[],
  replacement = redacted,
): string {
  return [...new Set(secrets.flatMap(spellingsOf))]
    .filter((spelling) => spelling.trim() !== "")
    .sort((a, b) => b.length - a.length)
    .reduce((result, spelling) => result.replaceAll(spelling, replacement), text);
}

/** Replaces the secrets in an error of Talos, and any excerpts of the config that may hold one. */
export function redactTalosError(message: string, secrets: readonly string[]): string {
  return (
    replaceSecrets(message, secrets)
      // The YAML decoder quotes the first characters of a value.
      .replace(/`[^`]*\.\.\.`/g, redacted)
      // Up to Talos 1.13, refusing a live change comes with a diff of the configs.
      .replace(/\bdiff:[\s\S]*/i, `diff: ${redacted}`)
  );
}
