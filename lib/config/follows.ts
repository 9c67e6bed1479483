/** The order that `phoebe:follows` gives a project's stacks. */

import { ConfigError, didYouMean } from "../util/config-error.ts";
import { parseDuration } from "../util/duration.ts";
import { attempt, UserError } from "../util/errors.ts";
import { valueAt } from "../util/values.ts";
import { readStackFile, stackFiles } from "./settings.ts";

/** The value of `phoebe:follows`. */
type Follows = string | { readonly stack: string; readonly for: string };

/** Returns the stack that is followed, and for how many seconds it must have run a change. */
export function leaderOf(follows: Follows | undefined) {
  if (typeof follows === "string") return { stack: follows, seconds: 0 };
  return follows && { stack: follows.stack, seconds: parseDuration(follows.for) ?? Infinity };
}

/** Returns what each stack of a project follows. A stack whose file is invalid follows none. */
export function readLeaders(root: string): Map<string, string | undefined> {
  const leaderIn = (file: string) => {
    const settings = attempt(() => readStackFile(root, file));
    const follows = settings instanceof UserError ? undefined : settings.follows;
    const name = valueAt(follows, "stack") ?? follows;
    return typeof name === "string" ? name : undefined;
  };
  return new Map([...stackFiles(root)].map(([name, file]) => [name, leaderIn(file)]));
}

/**
 * Lists the stack that is followed, the stack that this one follows in turn, and so on.
 *
 * @throws {ConfigError} If one of them does not exist, or if they follow each other.
 */
export function listLeaders(root: string, setting: Follows | undefined): string[] {
  const follows = leaderOf(setting)?.stack;
  if (follows === undefined) return [];
  const leaders = readLeaders(root);
  const chain: string[] = [];
  const fail = (detail: string) =>
    new ConfigError("configuration", [{ path: "follows", value: follows, detail }]);
  for (let name: string | undefined = follows; name; name = leaders.get(name)) {
    if (!leaders.has(name))
      throw fail(`there is no Pulumi.${name}.yaml${didYouMean(name, [...leaders.keys()])}`);
    if (chain.includes(name))
      throw fail(`makes ${name} follow itself. Set it only in the files of the later stacks`);
    chain.push(name);
  }
  return chain;
}
