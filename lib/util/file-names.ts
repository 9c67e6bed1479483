/** Tells from a file's name what the file is for. */
import { basename } from "node:path";
import { matchesAny } from "./strings.ts";

const notInput = [
  // Hidden files, and those that Windows adds.
  /^\.|^(thumbs\.db|desktop\.ini)$|:Zone\.Identifier$/i,
  // Backups, and files that are switched off by their name.
  /~$|^#.*#$|\.(bak|backup|old|orig|rej|save|swp|tmp|disabled|off|example|sample)([.\d_-]*\d)?$/i,
  // Decrypted copies of SOPS files.
  /\.dec(rypted)?$/,
  // Documentation. Notepad adds .txt to a YAML file's name.
  /\.(md|markdown|rst|adoc|pdf|png|jpe?g|gif|svg)$|(?<!\.ya?ml|\.json)\.txt$/i,
  /^(README|LICENSE|NOTICE|CHANGELOG|TODO|CODEOWNERS|OWNERS)$/i,
];

/** Whether a file is hidden, a backup or documentation, so that nobody expects it to be read. */
export const isNeverInput = (path: string): boolean => matchesAny(notInput, basename(path));

/** Returns a file's name with `.yaml` in place of its extensions, such as `.YML` or `.yaml.txt`. */
export const asYamlName = (path: string): string =>
  `${basename(path).replace(/\.(ya?ml|json)\b.*$|\.\w*$/i, "")}.yaml`;
