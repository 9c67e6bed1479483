/** Rewrites the errors of talosctl for a patch that it cannot decode. */
import { pathsOf } from "../../machine-config/lookup.ts";
import { type SettingName, settings } from "../../machine-config/settings.ts";
import { didYouMean } from "../../util/config-error.ts";

/** Talos has more keys than these, so they are only good for suggestions. */
const knownPaths = (Object.keys(settings) as SettingName[])
  .flatMap((name) => pathsOf(name))
  .map((path) => path.split(".").map((key) => key.replace(/ .*/, "")));

/** Returns the first key of a path that is not known, and a suggestion for it, which may be "". */
function findTypo(path: readonly string[]): { depth: number; hint: string } {
  let candidates = knownPaths;
  for (const [depth, key] of path.entries()) {
    const siblings = candidates
      .flatMap((each) => each[depth] ?? [])
      .filter((each) => !each.includes("*"));
    if (!siblings.includes(key)) return { depth, hint: didYouMean(key, siblings) };
    candidates = candidates.filter((each) => each[depth] === key);
  }
  return { depth: path.length, hint: "" };
}

/**
 * Explains a decoding error, and returns any other as it is. talosctl calls every patch a "JSON
 * patch", which none of them is.
 *
 * @param message - The error, without the values of unknown keys.
 */
export function explainDecodeError(message: string): string {
  const error = message.replace("error parsing config JSON patch: ", "");
  const [, kind = "", line, reason] =
    /^error decoding document [^/\s]*\/([^/\s]*)\/.*? \(line (\d+)\): (.*)/s.exec(error) ?? [];
  if (!reason) return error;
  return `the document at line ${line}${explainReason(reason, kind === "v1alpha1" ? [] : [kind])}`;
}

/** @param kind - Empty for the v1alpha1 document. */
function explainReason(reason: string, kind: readonly string[]): string {
  if (reason === "missing kind")
    return " must begin with machine: or cluster:, or have an apiVersion and a kind";
  const [, type] = /^(.*): not registered$/.exec(reason) ?? [];
  if (type) return ` has an unknown kind or apiVersion: ${type}${findTypo(kind).hint}`;

  const [, keys] = /^unknown keys found during decoding: (.*)/.exec(reason) ?? [];
  if (!keys)
    return `: ${reason.replace(/^error decoding .*? errors:\s*/s, "a value has the wrong type: ")}`;
  const path = [...kind, ...keys.split(" ").map((key) => key.slice(0, -1))];
  const { depth, hint } = findTypo(path);
  return ` has an unknown key: ${hint ? path.slice(0, depth + 1).join(".") + hint : keys}`;
}
