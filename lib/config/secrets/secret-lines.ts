/**
 * Finds the lines of a file or a manifest that look like secrets, so that a plan can show the rest.
 * These rules only guess, and rather hide too much. What came from a reference is hidden without
 * them (`lib/machine-config/literals.ts`).
 */
import { matchesAny } from "../../util/strings.ts";
import { seemsToContainSecret } from "./detection.ts";

const secretWord = "(?:pass(?:word|wd|phrase)?|pwd?|psk|secret|token|credential|key|auth)s?";

/** Matches a URL with a login, a query, or a UUID or a token in its path, as a webhook has. */
export const secretUrl =
  /:\/\/[^/\s]*@|:\/\/\S*([?&]\w+=|[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-|\/(?=\w*\d)(?=\w*[a-z])(?=\w*[A-Z])\w{16})/;

/** What looks like a secret, whatever its name is. */
export const secretForms = [
  // Generated text: base64 or a token, and hexadecimal digits other than an image's digest.
  /(?<![\w+/])(?=[\w+/]*\d)(?=[\w+/]*[a-z])(?=[\w+/]*[A-Z])[\w+/]{16}/,
  /(?<![\da-f]|sha256:)[\da-f]{32}/i,
  secretUrl,
  // A login in the upsmon.conf of the extension nut-client.
  /^\s*MONITOR\s/,
];

const secretLines = [
  // A setting, an argument or an XML element that is named like a secret.
  new RegExp(`${secretWord}["']?[\\s:=>]+(?![\\s:=>]|["']?(?:true|false)\\b)`, "i"),
  /[?&]\w+=/,
  ...secretForms,
];

/** The lines without a space that are a file's structure. Any other may be a password. */
const harmlessWords = [
  /^[^\p{L}\p{N}]{0,4}$/u,
  /^(\[\S+\]|<[\w/:-]+>|"?[\w./-]+"?:[[{]?|#!\/[\w/]+)$/,
  /^(do|done|then|else|fi|esac|EOF)$/,
  /^[\w.-]+=[^=]/,
  // A udev rule, and a path in a list.
  /^[A-Z]+=="\w|^"\/[\w./-]+",?$/,
];

const looksSecret = (line: string) =>
  seemsToContainSecret(line) ||
  matchesAny(secretLines, line) ||
  (!/\s/.test(line) && !matchesAny(harmlessWords, line));

/** Captures the value of a setting that is named like a secret. */
const secretSetting = new RegExp(`${secretWord}["']?\\s*[:=](.*)`, "is");

/** Matches a line that only names a secret, such as a key, a flag or a container's variable. */
const secretName = new RegExp(`${secretWord}["',:=>\\\\\\s]*$|\\bname"?:.*${secretWord}`, "i");

/** Whether a value goes on in the next line. Only the file's format says where it ends then. */
const isUnfinished = (value: string) =>
  /[[{(\\]\s*$|<</.test(value) || ['"', "'"].some((quote) => value.split(quote).length % 2 === 0);

/** A YAML list may have the indentation of its key, so its marker counts as indentation. */
const depthOf = (line: string) => (line.trim() === "" ? Infinity : line.search(/[^\s-]|$/));

/** Returns the index after the secret that starts in a line, or `start` if none starts there. */
function endOfSecret(lines: readonly string[], start: number): number {
  const line = lines[start] ?? "";
  const findAfter = (first: number, test: (line: string) => boolean) => {
    const found = lines.findIndex((each, index) => index > first && test(each));
    return found < 0 ? lines.length : found;
  };
  const endOfIndented = (first: number) =>
    findAfter(first, (each) => depthOf(each) <= depthOf(lines[first] ?? ""));

  if (/---- ?BEGIN /.test(line))
    return findAfter(start - 1, (each) => /---- ?END (?!.*BEGIN )/.test(each)) + 1;
  const value = secretSetting.exec(line)?.[1];
  if (value && isUnfinished(value)) return lines.length;
  if (secretName.test(line)) return Math.max(endOfIndented(start), endOfIndented(start + 1));
  if (!looksSecret(line.trim())) return start;
  return value ? endOfIndented(start) : start + 1;
}

/** Returns the indexes of the lines that look like a secret, a key or a certificate. */
export function findSecretLines(text: string): Set<number> {
  const found = new Set<number>();
  let offset = 0;
  for (const document of text.split(/\n(?=---\s)/)) {
    const lines = document.split("\n");
    const isSecretObject = /\bkind["']?\s*:\s*["']?Secret\b/.test(document);
    let end = isSecretObject ? lines.length : 0;
    for (const index of lines.keys()) {
      end = Math.max(end, endOfSecret(lines, index));
      if (index < end) found.add(offset + index);
    }
    offset += lines.length;
  }
  return found;
}
