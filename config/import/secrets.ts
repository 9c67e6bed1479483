/** Secrets in machine configs that are not the cluster's own, such as the password of a registry. */
import { isMapping, textsIn } from "../yaml.ts";
import type { Documents } from "./layers.ts";

const secretKey =
  /(pass(word|wd|phrase)|token|secret|credentials?|(api|access|setup)_?key|auth(key|orization)?|(private|preshared)key)$/i;
const secretText =
  /PRIVATE KEY-|:\/\/[^/\s:@]+:[^/\s@]+@|^\s*kind: Secret\b|"auth"\s*:|^[^#\n]*(pass(word|wd|phrase)|token|secret|\w_key|apikey|authkey|credential)\w*["']?\s*[:=]\s*\S/im;
/** Files of services hold a password in any form: `MONITOR ups@host 1 monitor <password> secondary`. */
const secretPlace = /^ExtensionServiceConfig .*\nconfigFiles\n\d+\ncontent$|\nclientIdentity\nkey$/;
/** A flag, a port, an address, or the name of one of the cluster's own secrets. */
const isNoSecret = /^(true|false|\d{0,5}|[\d.:/]*[.:/][\d.:/]*|<[a-z0-9.]+(, PEM)?>)$/;

/**
 * Puts a reference in the place of each secret. What Talos makes by itself is none. Each value has one reference, so
 * that nodes which have it in common still do.
 */
export function hideSecrets(
  stack: string,
  configs: ReadonlyMap<string, Documents>,
  made: ReadonlyMap<string, Documents>,
  known: readonly string[],
): { wanted: Map<string, Documents>; values: Map<string, string> } {
  const own = new Set(
    [...made.values()].flatMap((documents) => [...documents.values()].flatMap(textsIn)),
  );
  const references = new Map<string, string>();
  const hide = (value: unknown, place: string): unknown => {
    if (Array.isArray(value)) return value.map((one, index) => hide(one, `${place}\n${index}`));
    if (isMapping(value))
      return Object.fromEntries(
        Object.entries(value).map(([key, one]) => [key, hide(one, `${place}\n${key}`)]),
      );
    if (typeof value !== "string" || isNoSecret.test(value) || own.has(value)) return value;
    const isSecret =
      secretKey.test(place) ||
      secretPlace.test(place) ||
      secretText.test(value) ||
      known.some((secret) => value === secret || (secret.length > 3 && value.includes(secret)));
    if (!isSecret) return value;
    const taken = [...references.values()];
    const reference = `op://${stack}/patches/${place.replace(/\W+/g, "-").replace(/^-/, "")}`;
    const free = taken.includes(reference) ? `${reference}-${taken.length + 1}` : reference;
    if (!references.has(value)) references.set(value, free);
    return references.get(value);
  };
  const wanted = [...configs].map(
    ([hostname, documents]) =>
      [hostname, new Map([...documents].map(([id, content]) => [id, hide(content, id)]))] as const,
  );
  return {
    wanted: new Map(wanted),
    values: new Map([...references].map(([value, reference]) => [reference, value])),
  };
}
