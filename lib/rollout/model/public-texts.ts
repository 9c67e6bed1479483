/**
 * Decides which texts a plan may show, for machine configs and Helm values alike. A text is public
 * if it comes from the right place, and does not look like a secret.
 *
 * | Where a text is | As a new value | As an old value |
 * |---|---|---|
 * | In a commit | shown | shown |
 * | Only in the working tree | shown, unless the output is published | hidden |
 * | In a file that git ignores, in a secret, or only in the cluster | hidden | hidden |
 */

import type { RepositoryTexts } from "../../config/secrets/repository-texts.ts";
import { isWithin } from "../../machine-config/lookup.ts";
import { containsSecret, isPublished } from "../../util/redact.ts";

/** Whether a value is the one that runs, or the one that is declared. */
export type Side = "old" | "new";

/** Whether the place of a text lets a plan show it. */
export const hasPublicOrigin = (text: string, side: Side, repository: RepositoryTexts): boolean =>
  (side === "new" && !isPublished() && repository.isInWorkingTree(text)) ||
  repository.isCommitted(text);

/** Whether a value that is shown as a whole is public. */
export function isPublicValue(
  value: string | number,
  path: string,
  side: Side,
  repository: RepositoryTexts,
): boolean {
  if (typeof value === "number") {
    const isSmall = value <= maxHarmlessNumber;
    return !isSecretPath(path) && (isSmall || hasPublicOrigin(String(value), side, repository));
  }
  return !mayBeSecret(value, path) && hasPublicOrigin(value, side, repository);
}

/** Whether a value is a known secret, or looks like a secret. */
export function mayBeSecret(text: string, path: string): boolean {
  // The name of an encryption key is no secret, although its path suggests one.
  const isKeyName = isWithin(path.split("."), "encryptionKeyNames");
  return looksSecret(text, isKeyName ? "" : path) || containsSecret(text);
}

/**
 * Whether a key or a document's name is public. A terminal shows every name that is no known secret,
 * because a change could not be found without its name.
 */
export const isPublicName = (name: string, repository: RepositoryTexts): boolean =>
  !containsSecret(name) && (!isPublished() || repository.isCommitted(name));

/** A port is the largest number that values commonly hold. A larger one may be a password. */
export const maxHarmlessNumber = 65_535;

/** A shorter text may be a part of a secret, or of a message, by mere chance. */
export const minSecretLength = 6;

const secretPaths = [
  /pass(word|phrase)|secret|token|credential|key$|\bauth\b|headers\./i,
  /\b(contents?|manifest)$|\b(env|environment|variables)\b|\bpin$/i,
];

/** Whether a path suggests a secret value. */
export const isSecretPath = (path: string): boolean => secretPaths.some((each) => each.test(path));

/** Values that look secret: multi-line text, base64, and URLs or arguments with credentials. */
const secretText =
  /\n|[\w+/]{40,}=(?!true|false)|^[\w+/]{40,}$|:\/\/[^/]*@|[?&]\w+=|(pass\w*|secret|token|key)=/i;

export const looksSecret = (text: string, path: string): boolean =>
  isSecretPath(path) || secretText.test(text);
