/**
 * Checks that each value of a secrets bundle has a form that Talos and Kubernetes can use. The
 * rules are those of the values' consumers, so they hold whichever tool generated the bundle.
 *
 * @see https://github.com/siderolabs/talos/tree/main/pkg/machinery/config/generate/secrets
 */
import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { findPostQuantumProblem } from "../../clients/talos/ca.ts";
import type { Problem } from "../../util/config-error.ts";
import { signerFor, signingKeyTypes } from "./signature.ts";

interface Form {
  readonly expected: string;
  /** Throwing counts as a mismatch. */
  readonly matches: (value: string) => boolean;
}

/** Like Go, and unlike `Buffer.from`, this throws on characters that are not base64. */
function decode(base64: string): Buffer {
  const compact = base64.replace(/[\r\n]/g, "");
  if (!/^[A-Za-z0-9+/]*={0,2}$/.test(compact) || compact.length % 4 !== 0)
    throw new Error("invalid base64");
  return Buffer.from(compact, "base64");
}

/** Parses a base64-encoded PEM key. Node.js rejects Talos's label "ED25519 PRIVATE KEY". */
export const parsePrivateKey = (base64: string) =>
  createPrivateKey(String(decode(base64)).replaceAll("ED25519 PRIVATE KEY", "PRIVATE KEY"));

const parseCertificate = (base64: string) => new X509Certificate(decode(base64));

const randomKey = (...sizes: number[]): Form => ({
  expected: `${sizes.join(" or ")} bytes in base64`,
  matches: (value) => sizes.includes(decode(value).length),
});

const privateKey = (description: string, isUsable: (key: KeyObject) => boolean): Form => ({
  expected: `${description} private key, as base64-encoded PEM`,
  matches: (value) => isUsable(parsePrivateKey(value)),
});

const authorityKey = privateKey(signingKeyTypes, (key) => signerFor(key) !== undefined);

const serviceAccountKey = privateKey("an RSA or ECDSA", ({ asymmetricKeyType = "" }) =>
  ["rsa", "ec"].includes(asymmetricKeyType),
);

const certificate: Form = {
  expected: "a certificate, as base64-encoded PEM",
  matches: (value) => Boolean(parseCertificate(value)),
};

const authorities = ["certs.etcd", "certs.k8s", "certs.k8saggregator", "certs.os"];

/** `cluster.id` has no form: Talos accepts any name, and a running cluster cannot change it. */
const forms = new Map<string, Form>([
  ["cluster.secret", randomKey(32)],
  [
    "secrets.bootstraptoken",
    {
      expected: "a token of the form [a-z0-9]{6}.[a-z0-9]{16}",
      matches: (value) => /^[a-z0-9]{6}\.[a-z0-9]{16}$/.test(value),
    },
  ],
  ["secrets.secretboxencryptionsecret", randomKey(32)],
  ["secrets.aescbcencryptionsecret", randomKey(16, 24, 32)],
  [
    // Talos accepts any text, but whoever guesses it gets a certificate from the Talos CA.
    "trustdinfo.token",
    {
      expected: "a random token of at least 16 characters, without spaces",
      matches: (value) => /^\S{16,}$/.test(value),
    },
  ],
  ["certs.k8sserviceaccount.key", serviceAccountKey],
  ...authorities.flatMap((name): [string, Form][] => [
    [`${name}.crt`, certificate],
    [`${name}.key`, authorityKey],
  ]),
]);

/**
 * Returns what is wrong with a bundle's values, without quoting any.
 *
 * @param values - By dotted key, such as `certs.os.key`. Absent values are not checked.
 */
export function findBundleProblems(values: ReadonlyMap<string, string>): Problem[] {
  const postQuantum = findPostQuantumProblem(values.get("certs.os.crt") ?? "");
  if (postQuantum) return [{ path: "certs.os", detail: postQuantum }];

  const problems = [...values].flatMap(([path, value]) => {
    const form = forms.get(path);
    return !form || hasForm(value, form) ? [] : [{ path, detail: `expected ${form.expected}` }];
  });
  const wellFormed = (key: string) =>
    problems.some(({ path }) => path === key) ? undefined : values.get(key);

  for (const path of authorities) {
    const [crt, key] = [wellFormed(`${path}.crt`), wellFormed(`${path}.key`)];
    const detail = crt && key && checkAuthority(parseCertificate(crt), key);
    if (detail) problems.push({ path, detail });
  }
  return problems;
}

function hasForm(value: string, { matches }: Form): boolean {
  try {
    return matches(value);
  } catch {
    return false;
  }
}

function checkAuthority(ca: X509Certificate, key: string): string | undefined {
  if (!ca.checkPrivateKey(parsePrivateKey(key)))
    return "the key does not belong to the certificate";
  const expiry = ca.validToDate;
  return expiry < new Date() ? `expired on ${expiry.toISOString().slice(0, 10)}` : undefined;
}
