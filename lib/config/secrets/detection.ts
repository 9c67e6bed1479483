/** Recognizes secrets in text of any format, such as a manifest, a service's file or a flag. */
import { matchesAny } from "../../util/strings.ts";

const secretContents = [
  /PRIVATE KEY-|AGE-SECRET-KEY-/,
  /\bkind"?: *["']?Secret\b/,
  // A password in a URL.
  /:\/\/[^/\s:@]*:[^/\s@]+@/,
  // Registry credentials for Docker and containerd.
  /"auth"\s*:|\bauth *= *["']/,
  /\bauthorization\W+(bearer|basic) +\w/i,
  // A flag whose value is the next argument.
  /--[\w-]*(password|token|(api|auth)-?key)["',]*\s+(- +)?["']?\w/,
  // A password in a BGP configuration or a .netrc file.
  /^ *((neighbor|machine) .* )?password +[^\s=:]+$/m,
];

/** A PEM block in base64, as in a kubeconfig. */
const encodedPem = /LS0tLS1CRUdJTi[\w+/]+/g;

const secretWords = [
  /pass(word|wd|phrase)|token|secret|credential/i,
  /\w_key|(api|auth|access|setup|encryption|private|preshared)-?key/i,
  /_(PASS|PSK)$/,
];

/** A key that refers to a secret or configures its use, such as `secretName` or `tokenFile`. */
const referringKey = /(name|namespace|ref|file|path|dir|seconds|ttl)$/i;

/** A flag that takes the name of a Kubernetes Secret, such as `--sops-age-secret=sops-age`. */
const flagNamingSecret =
  /--([\w-]*-)?(sops-\w+|tls|ssl|ca|certs?|certificate|pull|config|kubeconfig|credentials|existing)-secrets?=([a-z0-9.-]+\/)?[a-z0-9.-]+(?![^\s"',\]}\\])/g;

/** A boolean, nothing, a variable, or the start of a nested mapping. */
const harmlessValue =
  /^(["']?(true|false|null|\$[({]\w+[)}]|)["']?\s*([,}]|$)|\[\]|\{\}|[-[{ ]*"?[\w./-]+"?:(\s|$))/;

/** `key: value` and `key=value`, whose value may be on the next line. */
const assignment = /(?<![\w-])([\w-]+)["']?[ \t]*[:=](?=\s*(.*))/g;

/** A container's environment variable. */
const variable = /\bname"?: *["']?([\w-]+)["']?,?\s+"?value"?:\s*(.*)/g;

/** Whether a file, manifest or argument appears to contain a secret. */
export function seemsToContainSecret(text: string): boolean {
  const decoded = text.replace(encodedPem, (pem) => Buffer.from(pem, "base64").toString());
  if (matchesAny(secretContents, decoded)) return true;
  const assignments = text.replace(flagNamingSecret, "").matchAll(assignment);
  return [...assignments, ...text.matchAll(variable)].some(
    ([, key = "", value = ""]) =>
      matchesAny(secretWords, key) && !referringKey.test(key) && !harmlessValue.test(value),
  );
}

/** Matches the start of the cluster's ID in the format of `talosctl gen secrets`. */
const clusterId = /^cluster:[\s{]+(secret: \S+\s+)?id:/m;

/** Whether a file is a cluster's secrets file. A machine config has a cluster ID too. */
export const holdsClusterSecrets = (text: string) =>
  clusterId.test(text) && !/^machine:/m.test(text);

/** Whether a YAML file is encrypted with SOPS, which adds its metadata as a top-level key. */
export const isSopsEncrypted = (text: string) => /^sops:/m.test(text);
