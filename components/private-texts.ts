/** Keeps what the user hides from git out of Pulumi's diffs, and encrypts it in Pulumi's state. */
import * as pulumi from "@pulumi/pulumi";
import type { RepositoryTexts } from "../lib/config/secrets/repository-texts.ts";
import { isMapping } from "../lib/util/values.ts";

/**
 * Copies a resource's input, and marks each text as secret that only an ignored file can have
 * supplied. Committing a file does not change the result, or it would change the resource.
 */
export function markPrivateTexts<T>(input: T, repository: RepositoryTexts | undefined): T {
  const mark = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(mark);
    if (isMapping(value))
      return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, mark(item)]));
    const isPrivate = typeof value === "string" && repository?.isInWorkingTree(value) === false;
    return isPrivate ? pulumi.secret(value) : value;
  };
  return mark(input) as T;
}
