/**
 * Formats the changes of machine configs and Helm values for display. `public-texts.ts` says which
 * texts are public. A machine config can also hold secrets that the output filter does not know, so
 * its literals (`Literals`) tell which of its texts the user's files had in that place.
 */

import { withoutExcerpts } from "../../clients/talos/errors.ts";
import { seemsToContainSecret } from "../../config/secrets/detection.ts";
import { fileField } from "../../config/secrets/references.ts";
import { hasWordsFrom, type RepositoryTexts } from "../../config/secrets/repository-texts.ts";
import { findSecretLines } from "../../config/secrets/secret-lines.ts";
import { isManifestChange } from "../../machine-config/bootstrap-manifests.ts";
import { changesAcrossForms } from "../../machine-config/form-changes.ts";
import { isForInstallation } from "../../machine-config/impact.ts";
import { versionOfImage } from "../../machine-config/kubernetes-images.ts";
import { type KnownTexts, knownTextsIn, type Literals } from "../../machine-config/literals.ts";
import { factAbout, isWithin, pathOf, splitPath } from "../../machine-config/lookup.ts";
import { rawDocumentsIn, type SettingChange } from "../../machine-config/parse.ts";
import { anywhere } from "../../machine-config/settings.ts";
import type { Difference } from "../../util/diff.ts";
import { oneLine } from "../../util/lines.ts";
import {
  containsSecret,
  isPublished,
  redact,
  redacted,
  redactSuspects,
} from "../../util/redact.ts";
import { isMapping, stringsIn } from "../../util/values.ts";
import type { Declared } from "./declared.ts";
import type { Action, ShownChange } from "./plan.ts";
import {
  hasPublicOrigin,
  isPublicName,
  isPublicValue,
  isSecretPath,
  looksSecret,
  maxHarmlessNumber,
  mayBeSecret,
  minSecretLength,
  type Side,
} from "./public-texts.ts";

/** A longer text stays hidden, because the memory for a diff grows with the square of its lines. */
const maxShownLines = 500;

/** Stands for a hidden text that the old value lacks. */
const newSecret = "(redacted, new)";

/** What is known about where the texts of an old and a new config come from. */
export interface Origins<Texts = Literals> {
  /** What the user's files spelled out in the last run. */
  readonly before?: Texts;
  /** What they spell out now. Absent if the node uses a patch that git ignores. */
  readonly after?: Texts;
  /** Without it, no text counts as committed. */
  readonly repository?: RepositoryTexts;
  /** Set without Pulumi's state. Any old text may then be the value of a former reference. */
  readonly lacksRecord?: boolean;
}

const emptyRepository = { isCommitted: hasWordsFrom(), isInWorkingTree: hasWordsFrom() };

/** Describes an edit for a plan: first the settings that change their form, and then the values. */
export function showEdit(active: string, target: string, origins: Origins = {}): ShownChange[] {
  const { formChanges, changes } = changesAcrossForms(active, target);
  const shownForms = formChanges.map(({ setting, from, to }) => {
    const path = pathOf(setting, to);
    const effect = effectOf({ path: splitPath(path), before: undefined, after: undefined });
    return { path, effect, newForm: { setting, oldPath: pathOf(setting, from) } };
  });
  const before = knownTextsIn(active, origins.before);
  const after = knownTextsIn(target, origins.after);
  return [...shownForms, ...showChanges(changes, { ...origins, before, after })];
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

type Known = Required<Origins<KnownTexts>>;

/** Describes changes with their old and new values, as JSON with the secrets redacted. */
export function showChanges(
  changes: readonly SettingChange[],
  origins: Origins<KnownTexts> = {},
): ShownChange[] {
  const { before = new Map(), after = new Map(), repository = emptyRepository } = origins;
  // A literal is in the working tree, however talosctl has spelled it.
  const isInWorkingTree = (text: string) => after.size > 0 || repository.isInWorkingTree(text);
  const lacksRecord = origins.lacksRecord ?? false;
  const known = { before, after, lacksRecord, repository: { ...repository, isInWorkingTree } };
  return changes.map((change) => ({
    path: showPath(change, repository),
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
function showValues(change: SettingChange, known: Known) {
  const { before, after } = change;
  const path = change.path.join(".");
  const oldParts = oldTextSplitter(change, known);

  // Mark new secrets in a list or among a text's lines. Otherwise a replaced secret would look like
  // an unchanged line.
  const formerParts = new Set(
    textsIn(before, path).flatMap(([text, at]) => oldParts(text, at).map((part) => part.text)),
  );
  const formerTexts = new Set(stringsIn(before));
  const showNewText = (text: string, at: string) => {
    const parts = splitNewText(text, at, known);
    const isDiff = before !== undefined && (typeof after === "object" || parts.length > 1);
    const isNew = (part: string) => !formerTexts.has(text) && !formerParts.has(part);
    return joinParts(parts, (part) => (isDiff && isNew(part) ? newSecret : redacted));
  };
  const showOldText = (text: string, at: string) => joinParts(oldParts(text, at), () => redacted);
  const show = (side: Side, value: unknown, showText: typeof showNewText) =>
    toJson(value, path, known.repository, (each, at) => {
      if (typeof each === "string") return showText(each, at);
      return isPublicValue(each, at, side, known.repository) ? each : redacted;
    });
  return { before: show("old", before, showOldText), after: show("new", after, showNewText) };
}

/** Matches a document's `apiVersion` and `kind`. They are safe: Talos accepts only known values. */
const documentType = /^[A-Z]\w+\.(apiVersion|kind)$/;

/** Divides a declared text into what is shown and what is hidden. */
function splitNewText(text: string, path: string, { after, repository }: Known): Part[] {
  if (documentType.test(path)) return [{ text, isShown: true }];
  const filledLines = after.get(text);
  if (!hasLines(text, path))
    return [
      { text, isShown: !filledLines?.length && isPublicValue(text, path, "new", repository) },
    ];
  if (!filledLines) return [{ text, isShown: false }];
  const isPublicLine = publicLineTest(text, "new", repository);
  return splitLines(text, (line, at) => !filledLines.includes(at) && isPublicLine(line, at));
}

/** A boolean or a small quantity. */
const quantity = /^(true|false|\d{1,3}|\d{1,5}(m?s|m|h|%|[KMGT]i?B?))$/;
const privateAddress = /^(10|127|192\.168|172\.(1[6-9]|2\d|3[01]))(\.\d+){2,3}(\/\d+)?$/;

/** Whether an old value may be shown even if it was set by hand, or by a run that has failed. */
function isPlainValue(text: string, path: string, repository: RepositoryTexts): boolean {
  if (quantity.test(text) || (privateAddress.test(text) && !isPublished())) return true;
  const isPlainSetting = factAbout(path.split("."), "public") || anywhere.public.test(path);
  return isPlainSetting && hasPublicOrigin(text, "old", repository);
}

const withoutVersion = (image: string) => image.replace(/:v\d+\.\d+\.\d+$/, "");

/** Returns a function that divides a change's old texts into what is shown and what is hidden. */
function oldTextSplitter({ path: keys, before, after }: SettingChange, known: Known) {
  const { repository, lacksRecord } = known;
  const [oldTexts, newTexts] = [new Set(stringsIn(before)), new Set(stringsIn(after))];
  const oldLines = new Set([...oldTexts].flatMap(linesOf));
  const edited = textsIn(after, keys.join(".")).filter(([text]) => !oldTexts.has(text));
  const editedLines = new Set(edited.flatMap(([text]) => linesOf(text)));
  const editedParts = edited.flatMap(([text, at]) => splitNewText(text, at, known));
  const shownLines = new Set(editedParts.flatMap(({ text, isShown }) => (isShown ? text : [])));
  const shownImages = new Set([...shownLines].map(withoutVersion));

  // A value that is replaced by a secret was probably a secret too.
  const holdsSecret = [...newTexts].some(containsSecret);
  const gainsSecret = [...newTexts].some((text) => {
    const filledLines = known.after.get(text);
    const isLiteral = (at: number) => filledLines !== undefined && !filledLines.includes(at);
    const isSecret = (line: string, at: number) => !isLiteral(at) || containsSecret(line);
    return linesOf(text).some((line, at) => !oldLines.has(line) && isSecret(line, at));
  });

  const isShownValue = (text: string, path: string, isLiteral: boolean) => {
    if (documentType.test(path)) return true;
    if (mayBeSecret(text, path)) return false;
    if (shownImages.has(withoutVersion(text))) return true;
    if (lacksRecord) return false;
    if (isLiteral && hasPublicOrigin(text, "old", repository)) return true;
    return !holdsSecret && isPlainValue(text, path, repository);
  };

  return (text: string, path: string): Part[] => {
    if (newTexts.has(text)) return splitNewText(text, path, known);
    const filledLines = known.before.get(text);
    const showsLiterals = filledLines !== undefined && !gainsSecret;
    if (!hasLines(text, path)) {
      const isLiteral = showsLiterals && !seemsToContainSecret(text);
      return [{ text, isShown: !filledLines?.length && isShownValue(text, path, isLiteral) }];
    }
    // A line that the plan prints anyway, as a part of the new text, is shown as unchanged.
    const isPublicLine = showsLiterals ? publicLineTest(text, "old", repository) : () => false;
    return splitLines(
      text,
      (line, at) =>
        !filledLines?.includes(at) &&
        (shownLines.has(line) || (!editedLines.has(line) && isPublicLine(line, at))),
    );
  };
}

const linesOf = (text: string) => text.split("\n");

/** Whether a text is shown line by line: a file, a manifest, or any other text of several lines. */
const hasLines = (text: string, path: string) =>
  (fileField.test(path) || text.includes("\n")) &&
  !isSecretPath(path.replace(fileField, "")) &&
  !factAbout(path.split("."), "secret") &&
  linesOf(text).length <= maxShownLines;

/** Returns a test of whether a line of a text is public. */
function publicLineTest(text: string, side: Side, repository: RepositoryTexts) {
  const suspects = findSecretLines(text);
  // The filter gets the whole text, because a secret may span several lines.
  const unfiltered = new Set(linesOf(redact(text)));
  return (line: string, index: number) =>
    !suspects.has(index) && unfiltered.has(line) && hasPublicOrigin(line, side, repository);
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

/**
 * Like `showChanges`, for the values of a Helm release.
 *
 * @param secrets - The contents of the release's Secrets. A value that is a part of one is hidden.
 * @param wasDeclared - Whether the running values were once in the user's files.
 */
export function showValueChanges(
  changes: readonly Difference[],
  secrets: readonly string[],
  wasDeclared: boolean,
  repository: RepositoryTexts = emptyRepository,
): ShownChange[] {
  const isInSecret = (text: string) =>
    secrets.some((secret) =>
      text.length >= minSecretLength ? secret.includes(text) : secret === text,
    );
  return changes.map(({ path: keys, before, after }) => {
    const path = keys.join(".");
    const newTexts = new Set(stringsIn(after));
    const show = (side: Side) => (value: string | number, at: string) => {
      const isKept = typeof value === "string" && newTexts.has(value);
      const isSmall = typeof value === "number" && value <= maxHarmlessNumber;
      const isShown =
        (side === "new" || wasDeclared || isKept || isSmall) &&
        !isInSecret(String(value)) &&
        isPublicValue(value, at, isKept ? "new" : side, repository);
      return isShown ? value : redacted;
    };
    return {
      path: oneLine(keys.map((key) => showKey(key, repository)).join(".")),
      before: toJson(before, path, repository, show("old")),
      after: toJson(after, path, repository, show("new")),
      effect: "now",
    };
  });
}

/**
 * Formats a change's path. A removed document's name is left out, because it may be secret like any
 * old value. It is shown, or hidden, with the document's other old values.
 */
function showPath(change: SettingChange, repository: RepositoryTexts): string {
  const [kind, ...keys] = change.path;
  const { name, after } = change;
  const isRemoved = keys.length === 0 && after === undefined;
  const suffix = !name || isRemoved ? "" : `/${isPublicName(name, repository) ? name : redacted}`;
  return oneLine([kind + suffix, ...keys.map((key) => showKey(key, repository))].join("."));
}

/** A key that is one word names a field. Any other key is the user's, such as a registry's host. */
const showKey = (key: string, repository: RepositoryTexts) =>
  /^[\w-]*$/.test(key) || isPublicName(key, repository) ? key : redacted;

/** Returns a value as JSON, with `show` applied to each number and each text that is not empty. */
function toJson(
  value: unknown,
  path: string,
  repository: RepositoryTexts,
  show: (value: string | number, path: string) => string | number,
): string | undefined {
  const copy = (each: unknown, at: string): unknown => {
    if (Array.isArray(each)) return each.map((item) => copy(item, at));
    if (isMapping(each)) {
      const entries = Object.entries(each);
      return Object.fromEntries(
        entries.map(([key, item]) => [showKey(key, repository), copy(item, `${at}.${key}`)]),
      );
    }
    const isValue = typeof each === "number" || (typeof each === "string" && each !== "");
    return isValue ? show(each, at) : each;
  };
  return JSON.stringify(copy(value, path));
}

/** Lists the texts in a value that are not empty, with their paths. */
function textsIn(value: unknown, path: string): [text: string, path: string][] {
  if (Array.isArray(value)) return value.flatMap((item) => textsIn(item, path));
  if (isMapping(value))
    return Object.entries(value).flatMap(([key, item]) => textsIn(item, `${path}.${key}`));
  return typeof value === "string" && value !== "" ? [[value, path]] : [];
}

/** Whether an installer image changes only in its last part, which is `<schematic>:<version>`. */
function keepsInstallerSource(change: SettingChange): boolean {
  const sourceOf = (image: unknown) => String(image).replace(/[^/]*$/, "");
  return effectOf(change) === "version" && sourceOf(change.before) === sourceOf(change.after);
}

function effectOf(change: SettingChange): ShownChange["effect"] {
  if (isWithin(change.path, "grubUsesImageArguments")) return "next-talos-upgrade";
  if (isForInstallation(change))
    return isWithin(change.path, "installerImage") ? "version" : "next-install";
  // The plan has its own line for kube-proxy's version, which does not wait for the last node.
  const [from, to] = [change.before, change.after].map((image) => versionOfImage(String(image)));
  if (isWithin(change.path, "proxyImage") && from && to && from !== to) return "now";
  return isManifestChange(change) ? "after-nodes" : "now";
}

/** Matches the value of `NAME=value`, and a word with letters and digits, such as a password. */
const secretParts = [
  /(?<=^\w+=).+/gm,
  /(?<![^\s"'=])(?=[^\s"'=]*\d)(?=[^\s"'=]*[a-z])[^\s"'=]{8,}/gi,
];

/**
 * Removes possible secrets from an error message of Talos or a component, which may quote these
 * configs.
 */
export function hideQuotedValues(message: string, configs: readonly string[]): string {
  const suspects = configs
    .flatMap((config) => textsIn([...rawDocumentsIn(config).values()], ""))
    .filter(([text, path]) => looksSecret(text, path))
    .flatMap(([text]) => [
      text,
      ...linesOf(text),
      ...secretParts.flatMap((part) => text.match(part) ?? []),
    ])
    .map((text) => text.trim())
    .filter(({ length }) => length >= minSecretLength);
  return withoutExcerpts(redactSuspects(message, suspects));
}
