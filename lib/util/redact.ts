/**
 * The filter that keeps secrets out of phoebe's output.
 *
 * Code that reads a secret registers it here. Each sink applies the filter: standard output and
 * error (`output.ts`), Pulumi's log, the plan file and the run's log. Code in between builds its
 * messages without regard to secrets, but must shorten text with `truncate`.
 */

import { existsSync } from "node:fs";
import { unescape as percentDecode } from "node:querystring";
import { oneLine } from "./lines.ts";

/** What output shows instead of a secret. */
export const redacted = "(redacted)";

/** From this length on, a text does not occur by coincidence. */
const distinctiveLength = 16;

const secrets = new Set<string>();
const publicValues = new Set<string>();
/** The forms in which the secrets may appear in a text. */
const spellings = new Set<string>();
/** The spellings of each credential in the environment. Unlike a secret, it yields to public values. */
const credentials = new Map<string, string[]>();

/** Hides these values in all further output of this process, in plain text and in base64. */
export function registerSecrets(values: Iterable<string>): void {
  for (const value of values) {
    if (value.trim() === "" || secrets.has(value) || publicValues.has(value)) continue;
    secrets.add(value);
    for (const spelling of spellingsOf(value)) spellings.add(spelling);
  }
}

/** The names of variables such as SOPS_AGE_KEY, GITHUB_TOKEN, PGPASSWORD and OP_SESSION_home. */
const credentialVariable =
  /(TOKEN|(^|_)(?<!PUB(LIC)?_)KEY|SECRET|PASSWORD|PASSPHRASE|CREDENTIALS?)$|^OP_SESSION_/i;

/**
 * Hides the credentials in an environment: variables that are named like one, and the passwords in
 * URLs. Paths are left out, and so are short values, which are more often settings than secrets.
 */
export function registerCredentials(env: NodeJS.ProcessEnv): void {
  for (const [name, text = ""] of Object.entries(env)) {
    const password = URL.parse(text)?.password ?? "";
    const values = credentialVariable.test(name) ? [text] : [password, percentDecode(password)];
    for (const value of values) {
      if (value.length >= 8 && !existsSync(value)) credentials.set(value, spellingsOf(value));
    }
  }
}

/**
 * Exempts values that the repository shows anyway, such as a hostname that a Secret also holds.
 * A value that is already registered as a secret stays one.
 */
export function registerPublicValues(values: Iterable<string>): void {
  for (const value of values) {
    publicValues.add(value);
    credentials.delete(value);
  }
}

/** Empties the filter, so that tests which share a process do not affect each other. */
export function resetFilter(): void {
  for (const set of [secrets, publicValues, spellings, credentials]) set.clear();
}

/** Whether a value is a registered secret, or contains one. */
export const containsSecret = (value: string) =>
  secrets.has(value) || spellings.has(value) || findSecrets(value).length > 0;

/** Whether a text has any of these long secrets, in any form that the filter recognizes. */
export const quotesAny = (text: string, values: readonly string[]) =>
  values.flatMap(spellingsOf).some((spelling) => text.includes(spelling));

/** Replaces the registered secrets in a text. For JSON, use {@link redactValues}. */
export function redact(text: string): string {
  return replaceRanges(text, findSecrets(text));
}

/** Tabs, line breaks, and the styles that phoebe uses. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: Finding them is the purpose.
const keptControls = /\x1b\[(?:[0-24]|2[24]|3[1-69]|90)m|\r?\n|\t/;

/** Each matches one character, without which the reader of the output sees plain text. */
const escapedCharacters = [
  // Control characters can move the cursor, hide lines or set the clipboard.
  /[\p{Cc}\u2028\u2029]/u,
  // An unknown color directive, such as `<{%a%}>`, crashes Pulumi's CLI.
  // https://github.com/pulumi/pulumi/blob/master/sdk/go/common/diag/colors/colors.go
  /<(?=\{%)/,
  // GitHub Actions obeys `::name::` and `::name key=value::` at the start of a line, even if it is
  // indented. Wrapping can move any word there. Addresses such as `::ffff:192.0.2.1` do not match.
  // https://github.com/actions/runner/blob/main/src/Runner.Common/ActionCommand.cs
  // biome-ignore lint/suspicious/noControlCharactersInRegex: A style may be removed later.
  /(?<=^|[\s\x85]|\x1b\[\d+m):(?=:[A-Za-z][\w-]*(?:::|\s))/,
  // GitHub Actions obeys `##[name]` anywhere in a line, and Azure Pipelines `##vso[name]`.
  /#(?=#[A-Za-z]*\[)/,
];

const controls = new RegExp(
  [`(${keptControls.source})`, ...escapedCharacters.map(({ source }) => source)].join("|"),
  "gu",
);

/**
 * Escapes what a terminal, Pulumi or a CI runner would obey instead of showing it, in the form
 * `\u001b`. Tabs, line breaks and the styles that phoebe uses are kept. JSON stays valid.
 */
export function escapeControls(text: string): string {
  return text.replace(
    controls,
    (match, kept) => kept ?? `\\u${match.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** The whole filter, for text that a person reads. */
export const filterText = (text: string) => escapeControls(redact(text));

/** Returns a copy of JSON data with each string filtered. Keys, numbers and booleans are kept. */
export function redactValues<T>(data: T): T {
  return JSON.parse(JSON.stringify(data), (_, value) =>
    typeof value === "string" ? redact(value) : value,
  );
}

/** Shortens a text. It is filtered first, because a part of a secret would not be recognized. */
export function truncate(text: string, maxLength: number): string {
  const filtered = redact(text);
  return filtered.length > maxLength ? `${filtered.slice(0, maxLength - 1)}…` : filtered;
}

/** These are set for a saved plan, and in a job. */
const publishingVariables = [
  ...["PHOEBE_SAVE_PLAN", "PHOEBE_SAVE_ENDING"],
  ...["CI", "PULUMI_CI_SYSTEM", "GITHUB_RUN_ID", "CI_JOB_ID", "CI_PIPELINE_NUMBER"],
  // Jenkins and TeamCity, Azure Pipelines, CodeBuild, Bamboo and GoCD need not set `CI`.
  ...["BUILD_NUMBER", "TF_BUILD", "CODEBUILD_BUILD_ID", "bamboo_buildKey", "GO_PIPELINE_NAME"],
];

/** Whether this run's output is saved for others to read, as in a job's log or a comment. */
export function isPublished(): boolean {
  const isSet = (name: string) => !["", "false"].includes(process.env[name] ?? "");
  // A job of Tekton or Argo Workflows is only a pod without a terminal.
  return publishingVariables.some(isSet) || (isSet("KUBERNETES_SERVICE_HOST") && !isSet("TERM"));
}

/**
 * Returns what an app has printed, unless this run's output is published. Such a text may hold the
 * app's secrets, which the filter does not know.
 */
export const quoteAppOutput = (text: string): string =>
  isPublished() ? "see kubectl describe pod" : text;

/** Replaces values that are not registered, because they are only suspected to be secret. */
export function redactSuspects(text: string, suspects: readonly string[]): string {
  const ranges = suspects.flatMap(quotationsOf).flatMap((quoted) => occurrencesOf(quoted, text));
  // In one pass with the registered secrets, since a suspect may be a part of one.
  return replaceRanges(text, [...ranges, ...findSecrets(text)]);
}

function spellingsOf(secret: string): string[] {
  const texts = [secret, ...decodeBase64(secret)];
  // A text with several lines may be indented, or printed line by line.
  const lines = texts
    .flatMap((text) => text.split("\n").map((line) => line.trim()))
    .filter((line) => line.length >= distinctiveLength && !line.startsWith("-----"));
  return [
    ...texts.flatMap(quotationsOf),
    ...lines.flatMap((line) => [line, oneLine(line)]),
    encodeURIComponent(secret.toWellFormed()),
    ...encodeBase64(secret),
  ];
}

/** Returns the ways in which a message may quote a text: verbatim, escaped, or on one line. */
function quotationsOf(secret: string): string[] {
  return [secret, secret.trim()]
    .flatMap((text) => [
      text,
      JSON.stringify(text).slice(1, -1),
      text.replace(/\n(\s*\n)?/g, " "),
      oneLine(text),
    ])
    .filter((text) => text.trim() !== "");
}

/** Returns the text that a value encodes, such as a PEM key. Binary data gives nothing. */
function decodeBase64(value: string): string[] {
  const text =
    /^[A-Za-z0-9+/\r\n]{8,}=*\s*$/.test(value) && Buffer.from(value, "base64").toString();
  return text && /^[\s -~]+$/.test(text) ? [text] : [];
}

/**
 * Returns a value in base64, alone and as a part of a longer text such as `user:password`. There,
 * its encoding depends on its offset, and the characters at both ends depend on its neighbors.
 */
function encodeBase64(value: string): string[] {
  const bytes = Buffer.from(value);
  const embedded = [0, 1, 2].map((offset) =>
    Buffer.concat([Buffer.alloc(offset), bytes])
      .toString("base64")
      .slice(Math.ceil((offset * 4) / 3), Math.floor(((offset + bytes.length) * 4) / 3)),
  );
  return [bytes.toString("base64"), ...embedded.filter(({ length }) => length >= 8)];
}

type Range = readonly [start: number, end: number];

function findSecrets(text: string): Range[] {
  return [...spellings, ...[...credentials.values()].flat()].flatMap((spelling) =>
    occurrencesOf(spelling, text).filter(([start, end]) =>
      isOccurrenceSecret(spelling, text, start, end),
    ),
  );
}

/** Removes colors and styles. Other escape sequences stay, so that the filter shows them. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: A mark is an escape sequence.
export const withoutMarks = (text: string) => text.replace(/\x1b\[\d+m/g, "");

/** How many characters beside a match are read, which leaves room for several nested styles. */
const neighborhood = 64;

/**
 * Whether a match is the secret rather than a coincidence. References also supply values such as
 * `admin` or `443`. Replacing those everywhere would garble messages, and reveal them by context.
 */
function isOccurrenceSecret(spelling: string, text: string, start: number, end: number): boolean {
  if (spelling.length >= distinctiveLength) return true;
  // The reader does not see the colors between a secret and its neighbors.
  const before = withoutMarks(text.slice(Math.max(0, start - neighborhood), start)).slice(-2);
  const after = withoutMarks(text.slice(end, end + neighborhood)).charAt(0);
  if (!isCommon(spelling)) {
    // 10.0.0.1 does not occur in 10.0.0.11.
    return !/\d\d$/.test(before + spelling.charAt(0)) && !/^\d\d/.test(spelling.at(-1) + after);
  }
  const isQuoted = /["'`]$/.test(before) && after === before.at(-1);
  // A value ends with its line, or with its color.
  const isAssigned = /(: |=)$/.test(before) && ["", "\r", "\n", "\x1b"].includes(text.charAt(end));
  return /\w/.test(spelling) && (isQuoted || isAssigned);
}

/** Whether a text is so short, or such a plain word, that any message may contain it. */
export const isCommon = (text: string) => text.length < 6 || /^[A-Za-z][a-z]{1,11}$/.test(text);

function occurrencesOf(part: string, text: string): Range[] {
  const ranges: Range[] = [];
  for (let at = text.indexOf(part); at >= 0; at = text.indexOf(part, at + 1))
    ranges.push([at, at + part.length]);
  return ranges;
}

/** Replaces each run of overlapping ranges once. */
function replaceRanges(text: string, ranges: readonly Range[]): string {
  let result = "";
  let position = 0;
  for (const [start, end] of ranges.toSorted(([a], [b]) => a - b)) {
    if (start >= position) result += text.slice(position, start) + redacted;
    position = Math.max(position, end);
  }
  return result + text.slice(position);
}
