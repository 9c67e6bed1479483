/**
 * Formats config changes for display, hiding the secrets that the output filter does not know. A
 * config that is read from a node may hold secrets that the stack has never seen, so its values are
 * hidden unless the user's files had them, or they are known to be harmless. A patch may hold a
 * literal password, which is recognized by its path or its form.
 */

import { withoutExcerpts } from "../../clients/talos/errors.ts";
import { seemsToContainSecret } from "../../config/secrets/detection.ts";
import { fileField } from "../../config/secrets/references.ts";
import { findSecretLines } from "../../config/secrets/secret-lines.ts";
import { isManifestChange } from "../../machine-config/bootstrap-manifests.ts";
import { changesAcrossForms } from "../../machine-config/form-changes.ts";
import { isForInstallation } from "../../machine-config/impact.ts";
import { type KnownTexts, knownTextsIn, type Literals } from "../../machine-config/literals.ts";
import { factAbout, isWithin, pathOf, splitPath } from "../../machine-config/lookup.ts";
import { rawDocumentsIn, type SettingChange } from "../../machine-config/parse.ts";
import { anywhere } from "../../machine-config/settings.ts";
import type { Difference } from "../../util/diff.ts";
import { oneLine } from "../../util/lines.ts";
import { containsSecret, redact, redacted, redactSuspects } from "../../util/redact.ts";
import { isMapping, stringsIn } from "../../util/values.ts";
import type { Declared } from "./declared.ts";
import type { Action, ShownChange } from "./plan.ts";

/** Combines patterns into one that matches if any of them does. */
const anyOf = (patterns: readonly RegExp[], flags = "") =>
  new RegExp(patterns.map(({ source }) => source).join("|"), flags);

/** Config paths that suggest a secret value. */
const secretPath = anyOf(
  [
    /pass(word|phrase)|secret|token|credential|key$|\bauth\b|headers\./,
    /\b(contents?|manifest)$|\b(env|environment|variables)\b|\bpin$/,
  ],
  "i",
);

/** Values that look secret: multi-line text, base64, and URLs or arguments with credentials. */
const secretText =
  /\n|[\w+/]{40,}=(?!true|false)|^[\w+/]{40,}$|:\/\/[^/]*@|[?&]\w+=|(pass\w*|secret|token|key)=/i;

const looksSecret = (text: string, path: string) => secretPath.test(path) || secretText.test(text);

/** Values that are safe to show: booleans, small quantities, and private IP addresses. */
const harmlessText = anyOf([
  /^(true|false|\d{1,3}|\d{1,5}(m?s|m|h|%|[KMGT]i?B?))$/,
  /^(10|127|192\.168|172\.(1[6-9]|2\d|3[01]))(\.\d+){2,3}(\/\d+)?$/,
]);

/** A shorter text may be a part of a secret, or of a message, by mere chance. */
const minSecretLength = 6;

/** A longer text stays hidden, because the memory for a diff grows with the square of its lines. */
const maxShownLines = 500;

/** Stands for a hidden text that the old value lacks. */
const newSecret = "(redacted, new)";

/**
 * Describes an edit for a plan: first the settings that change their form, and then the values.
 *
 * @param literals - What the user's files spelled out in the last run, and what they spell out now.
 */
export function showEdit(
  active: string,
  target: string,
  literals: { readonly before?: Literals; readonly after?: Literals } = {},
): ShownChange[] {
  const { formChanges, changes } = changesAcrossForms(active, target);
  const shownForms = formChanges.map(({ setting, from, to }) => {
    const path = pathOf(setting, to);
    const effect = effectOf({ path: splitPath(path), before: undefined, after: undefined });
    return { path, effect, newForm: { setting, oldPath: pathOf(setting, from) } };
  });
  const known = {
    before: knownTextsIn(active, literals.before),
    after: knownTextsIn(target, literals.after),
  };
  return [...shownForms, ...showChanges(changes, known)];
}

/** For each setting that changes its form in an action, adds the patch that causes the change. */
export function withFormCauses(action: Action, { findFormCause }: Declared): Action {
  if (action.type !== "config") return action;
  const changes = action.changes.map(({ newForm, ...change }) => {
    if (!newForm) return change;
    const cause = findFormCause?.(action.hostname, newForm.setting);
    return { ...change, newForm: { ...newForm, ...(cause && { cause }) } };
  });
  return { ...action, changes };
}

/** The texts of the old and the new config whose origin is known. */
interface Known {
  readonly before: KnownTexts;
  readonly after: KnownTexts;
}

/** Describes changes with their old and new values, as JSON with the secrets redacted. */
export function showChanges(
  changes: readonly SettingChange[],
  known: Known = { before: new Map(), after: new Map() },
): ShownChange[] {
  return changes.map((change) => ({
    path: showPath(change),
    ...showValues(change, known),
    effect: effectOf(change),
    ...(keepsInstallerSource(change) && { keepsSource: true as const }),
  }));
}

/** A line of a text, or several lines in a row that are all hidden. */
interface Part {
  readonly text: string;
  readonly isShown: boolean;
}

/** Returns a change's values as JSON. */
function showValues({ path: keys, before, after }: SettingChange, known: Known) {
  const path = keys.join(".");
  const newParts = (text: string, at: string) => splitNewText(text, at, known.after.get(text));
  const oldParts = oldTextSplitter({ path: keys, before, after }, known);

  // Mark new secrets in a list or among a text's lines. Otherwise a replaced secret would look like
  // an unchanged line.
  const formerParts = new Set(partsIn(before, path, oldParts).map(({ text }) => text));
  const formerTexts = stringsIn(before);
  const showNewText = (text: string, at: string) => {
    const parts = newParts(text, at);
    const isDiff = before !== undefined && (typeof after === "object" || parts.length > 1);
    const isNew = (part: string) => !formerTexts.includes(text) && !formerParts.has(part);
    return joinParts(parts, (part) => (isDiff && isNew(part) ? newSecret : redacted));
  };
  const showOldText = (text: string, at: string) => joinParts(oldParts(text, at), () => redacted);
  return {
    before: JSON.stringify(mapTexts(before, path, showOldText)),
    after: JSON.stringify(mapTexts(after, path, showNewText)),
  };
}

/**
 * Divides a declared text into what is shown and what is hidden.
 *
 * @param filledLines - Undefined if it is unknown whether the user's files spell the text out.
 */
function splitNewText(text: string, path: string, filledLines?: readonly number[]): Part[] {
  if (!hasLines(text, path))
    return [{ text, isShown: !filledLines?.length && canShowValue(text, path) }];
  if (!filledLines) return [{ text, isShown: false }];
  const looksHarmless = harmlessLineTest(text);
  return splitLines(text, (line, at) => !filledLines.includes(at) && looksHarmless(line, at));
}

/** Returns a function that divides a change's old texts into what is shown and what is hidden. */
function oldTextSplitter({ path: keys, before, after }: SettingChange, known: Known) {
  const [oldTexts, newTexts] = [stringsIn(before), stringsIn(after)];
  const oldLines = new Set(oldTexts.flatMap(linesOf));
  const editedLines = new Set(newTexts.filter((text) => !oldTexts.includes(text)).flatMap(linesOf));
  const newParts = (text: string, at: string) => splitNewText(text, at, known.after.get(text));
  const editedParts = partsIn(after, keys.join("."), (text, at) =>
    oldTexts.includes(text) ? [] : newParts(text, at),
  );
  const shownLines = new Set(editedParts.flatMap(({ text, isShown }) => (isShown ? text : [])));

  // A value that is replaced by a secret was probably a secret too.
  const holdsSecret = newTexts.some(containsSecret);
  const gainsSecret = newTexts.some((text) => {
    const filledLines = known.after.get(text);
    const isLiteral = (at: number) => filledLines !== undefined && !filledLines.includes(at);
    const isSecret = (line: string, at: number) => !isLiteral(at) || containsSecret(line);
    return linesOf(text).some((line, at) => !oldLines.has(line) && isSecret(line, at));
  });

  return (text: string, path: string): Part[] => {
    if (newTexts.includes(text)) return newParts(text, path);
    const filledLines = known.before.get(text);
    const showsLiterals = filledLines !== undefined && !gainsSecret;
    if (!hasLines(text, path)) {
      const isLiteral = showsLiterals && !seemsToContainSecret(text);
      const isKnownSafe = isLiteral || (!holdsSecret && isPublic(text, path));
      return [{ text, isShown: !filledLines?.length && isKnownSafe && canShowValue(text, path) }];
    }
    // A line that the plan prints anyway, as a part of the new text, is shown as unchanged.
    const looksHarmless = showsLiterals ? harmlessLineTest(text) : () => false;
    return splitLines(
      text,
      (line, at) =>
        !filledLines?.includes(at) &&
        (shownLines.has(line) || (!editedLines.has(line) && looksHarmless(line, at))),
    );
  };
}

/** Whether a value that is shown as a whole looks harmless. */
function canShowValue(text: string, path: string): boolean {
  // The name of an encryption key is no secret, although its path suggests one.
  const isAtSecretPath = secretPath.test(path) && !isWithin(path.split("."), "encryptionKeyNames");
  return !isAtSecretPath && !secretText.test(text) && !containsSecret(text);
}

const linesOf = (text: string) => text.split("\n");

/** Whether a text is shown line by line: a file, a manifest, or any other text of several lines. */
const hasLines = (text: string, path: string) =>
  (fileField.test(path) || text.includes("\n")) &&
  !secretPath.test(path.replace(fileField, "")) &&
  !factAbout(path.split("."), "secret") &&
  linesOf(text).length <= maxShownLines;

/** Returns a test of whether a line of a text neither is a known secret nor looks like a secret. */
function harmlessLineTest(text: string) {
  const suspects = findSecretLines(text);
  // The filter gets the whole text, because a secret may span several lines.
  const unfiltered = new Set(linesOf(redact(text)));
  return (line: string, index: number) => !suspects.has(index) && unfiltered.has(line);
}

/** Splits a text into its lines. Hidden lines are joined, so that their number stays hidden too. */
function splitLines(text: string, isShown: (line: string, index: number) => boolean): Part[] {
  const parts: Part[] = [];
  for (const [index, line] of linesOf(text).entries()) {
    const part = { text: line, isShown: isShown(line, index) };
    const hidden = !part.isShown && parts.at(-1)?.isShown === false ? parts.pop() : undefined;
    parts.push(hidden ? { ...hidden, text: `${hidden.text}\n${line}` } : part);
  }
  const showsAnything = parts.some((part) => part.isShown && part.text.trim() !== "");
  return showsAnything ? parts : [{ text, isShown: false }];
}

const joinParts = (parts: readonly Part[], hide: (text: string) => string) =>
  parts.map(({ text, isShown }) => (isShown ? text : hide(text))).join("\n");

/** Lists the parts of all the texts in a value. */
function partsIn(value: unknown, path: string, split: (text: string, path: string) => Part[]) {
  const parts: Part[] = [];
  mapTexts(value, path, (text, at) => {
    parts.push(...split(text, at));
    return text;
  });
  return parts;
}

/** A port is the largest number that values commonly hold. A larger one may be a password. */
export const maxHarmlessNumber = 65_535;

/**
 * Like `showChanges`, for the values of a Helm release.
 *
 * @param secrets - The contents of the release's Secrets. A value that is a part of one is hidden.
 * @param showsOldValues - Whether the running values were once in the user's files.
 */
export function showValueChanges(
  changes: readonly Difference[],
  secrets: readonly string[],
  showsOldValues: boolean,
): ShownChange[] {
  const isInSecret = (text: string) =>
    secrets.some((secret) =>
      text.length >= minSecretLength ? secret.includes(text) : secret === text,
    );
  const isSafe = (text: string, path: string) =>
    !looksSecret(text, path) && !containsSecret(text) && !isInSecret(text);
  const show = (value: unknown, path: string, canShow: typeof isSafe, maxNumber = Infinity) =>
    JSON.stringify(mask(value, path, canShow), (_, item) =>
      typeof item === "number" && (item > maxNumber || isInSecret(String(item))) ? redacted : item,
    );
  return changes.map(({ path: keys, before, after }) => {
    const path = oneLine(keys.join("."));
    const canShowOld = (text: string, at: string) =>
      isSafe(text, at) && (showsOldValues || stringsIn(after).includes(text));
    return {
      path,
      before: show(before, path, canShowOld, showsOldValues ? Infinity : maxHarmlessNumber),
      after: show(after, path, isSafe),
      effect: "now",
    };
  });
}

/**
 * Formats a change's path. A removed document's name is left out, because it may be secret like any
 * old value. It is shown, or hidden, with the document's other old values.
 */
function showPath({ path: [kind, ...keys], name, after }: SettingChange): string {
  const isRemoved = keys.length === 0 && after === undefined;
  const suffix = !name || isRemoved ? "" : `/${containsSecret(name) ? redacted : name}`;
  return oneLine([kind + suffix, ...keys].join("."));
}

/**
 * Hides the text values that an action replaces or removes. Any of them may have come from a
 * 1Password or SOPS reference that is no longer declared, and only Pulumi's state records which
 * values did.
 */
export const hideOldValues = (action: Action): Action =>
  action.type === "config" ? { ...action, changes: action.changes.map(hideOldValue) } : action;

/** Matches a document's `apiVersion` and `kind`. They are safe: Talos accepts only known values. */
const documentType = /^[A-Z]\w+\.(apiVersion|kind)$/;

/** Keeps only the old texts whose lines the new value has too, apart from an image's version. */
function hideOldValue(change: ShownChange): ShownChange {
  if (change.before === undefined) return change;
  const withoutVersion = (image: string) => image.replace(/:v\d+\.\d+\.\d+$/, "");
  const declared = stringsIn(JSON.parse(change.after ?? "null")).flatMap(linesOf);
  const safeLines = new Set([redacted, ...declared.map(withoutVersion)]);
  const isSafe = (text: string, path: string) =>
    documentType.test(path) || linesOf(text).every((line) => safeLines.has(withoutVersion(line)));
  const before = mask(JSON.parse(change.before), change.path, isSafe);
  return { ...change, before: JSON.stringify(before) };
}

const isPublic = (text: string, path: string) =>
  harmlessText.test(text) || factAbout(path.split("."), "public") || anywhere.public.test(path);

/**
 * Copies a value, with `show(text)` in place of each string that is not empty. A number is redacted
 * if its path suggests a secret.
 */
function mapTexts(
  value: unknown,
  path: string,
  show: (text: string, path: string) => string,
): unknown {
  if (Array.isArray(value)) return value.map((item) => mapTexts(item, path, show));
  if (isMapping(value)) {
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [key, mapTexts(item, `${path}.${key}`, show)]),
    );
  }
  if (typeof value === "string") return value && show(value, path);
  return typeof value === "number" && secretPath.test(path) ? redacted : value;
}

/** Like `mapTexts`, but redacts each string that is not safe. */
const mask = (value: unknown, path: string, isSafe: (text: string, path: string) => boolean) =>
  mapTexts(value, path, (text, at) => (isSafe(text, at) ? text : redacted));

/** Whether an installer image changes only in its last part, which is `<schematic>:<version>`. */
function keepsInstallerSource(change: SettingChange): boolean {
  const sourceOf = (image: unknown) => String(image).replace(/[^/]*$/, "");
  return effectOf(change) === "version" && sourceOf(change.before) === sourceOf(change.after);
}

function effectOf(change: SettingChange): ShownChange["effect"] {
  if (isWithin(change.path, "grubUsesImageArguments")) return "next-talos-upgrade";
  if (isForInstallation(change))
    return isWithin(change.path, "installerImage") ? "version" : "next-install";
  return isManifestChange(change) ? "next-kubernetes-upgrade" : "now";
}

/**
 * Removes possible secrets from an error message of Talos or a component, which may quote these
 * configs.
 */
export function hideQuotedValues(message: string, configs: readonly string[]): string {
  const suspectedSecrets: string[] = [];
  const collect = (text: string, path: string) => {
    if (looksSecret(text, path)) suspectedSecrets.push(text, ...text.split("\n"));
    return true;
  };
  // `mask` is only used to visit every string.
  for (const config of configs) mask([...rawDocumentsIn(config).values()], "", collect);

  const trimmed = suspectedSecrets.map((text) => text.trim());
  const suspects = trimmed.filter(({ length }) => length >= minSecretLength);
  return withoutExcerpts(redactSuspects(message, suspects));
}
