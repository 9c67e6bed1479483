/** Client certificates for the Talos and Kubernetes APIs, signed by the cluster's CAs. */
import {
  createPrivateKey,
  generateKeyPairSync,
  hkdfSync,
  randomBytes,
  X509Certificate,
} from "node:crypto";
import type { Credentials } from "../../clients/credentials.ts";
import type { Bundle } from "./bundle.ts";
import { parsePrivateKey } from "./bundle-checks.ts";
import {
  type CertificateAuthority,
  type CertificateRequest,
  issueClientCertificate,
} from "./x509.ts";

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;
/** Certificates are backdated by this much, because a node's clock may be behind. */
const clockSkewMs = dayMs;
const renewalPeriodMs = 180 * dayMs;

/** The group of Kubernetes's administrators. */
const adminGroup = "system:masters";
const pemCertificate = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** An Ed25519 key in PKCS #8 is this header followed by a 32-byte seed (RFC 8410). */
const ed25519Header = Buffer.from("302e020100300506032b657004220420", "hex");

/**
 * Returns the stack's Talos API credentials, valid as long as the CA. They must be the same in
 * every run, because they are an input of Pulumi resources, which would otherwise show a diff.
 */
export function talosCredentials({ certs: { os } }: Bundle): Credentials {
  const { from, until } = validityOf(os);
  return deriveCredentials(os, "resources", from, until);
}

/** Returns Talos API credentials for users. They are valid for a year and change every 180 days. */
export function userCredentials({ certs: { os } }: Bundle, nowMs = Date.now()): Credentials {
  const origin = Math.min(validityOf(os).from, nowMs);
  const period = Math.floor((nowMs - origin) / renewalPeriodMs);
  const from = origin + period * renewalPeriodMs;
  return deriveCredentials(os, `period ${period}`, from, from + 365 * dayMs);
}

/** Returns new administrator credentials for the Kubernetes API, valid for 50 minutes. */
export function kubernetesCredentials(bundle: Bundle): Credentials {
  return issueKubernetesClient(bundle, "phoebe", 50 * minuteMs);
}

/** Returns new credentials for the Kubernetes API: by default, an administrator's. */
export function issueKubernetesClient(
  bundle: Bundle,
  user: string,
  ttlMs: number,
  group = adminGroup,
): Credentials {
  return issueWithNewKey(bundle.certs.k8s, ttlMs, {
    subject: { organization: group, commonName: user },
    key: generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey,
  });
}

/** Returns new credentials for the Talos API, with a role such as `os:reader`. */
export function issueTalosClient(bundle: Bundle, role: string, ttlMs: number): Credentials {
  return issueWithNewKey(bundle.certs.os, ttlMs, {
    subject: { organization: role },
    key: generateKeyPairSync("ed25519").privateKey,
  });
}

/**
 * Compares Kubernetes credentials from an unauthenticated source with the secrets bundle. Their
 * `ca` may list further CAs, as Talos does for `cluster.acceptedCAs`.
 *
 * @returns What is wrong, or undefined if they are an administrator's, from the bundle's CA.
 */
export function findKubernetesAdminProblem(
  { certs: { k8s } }: Bundle,
  { ca, crt, key }: Credentials,
): string | undefined {
  const own = new X509Certificate(Buffer.from(k8s.crt, "base64"));
  try {
    const listed = atob(ca).match(pemCertificate) ?? [];
    if (!listed.some((pem) => new X509Certificate(pem).raw.equals(own.raw)))
      return "its CA is not the Kubernetes CA of the secrets file";

    const client = new X509Certificate(Buffer.from(crt, "base64"));
    if (!client.verify(own.publicKey))
      return "its certificate was not signed by the Kubernetes CA of the secrets file";
    // A kubelet also has a certificate from this CA.
    if (!client.subject.split("\n").includes(`O=${adminGroup}`))
      return "its certificate is not an administrator's";
    return client.checkPrivateKey(parsePrivateKey(key))
      ? undefined
      : "its key does not belong to its certificate";
  } catch {
    return "its certificates or its key cannot be read";
  }
}

/** Returns when a certificate expires, or its CA if that is sooner. */
export const expiryOf = ({ ca, crt }: Credentials) =>
  new Date(Math.min(validityOf({ crt }).until, validityOf({ crt: ca }).until));

/** Issues a certificate that is valid for `ttlMs`, or until the CA expires if that is sooner. */
function issueWithNewKey(
  ca: CertificateAuthority,
  ttlMs: number,
  client: Pick<CertificateRequest, "subject" | "key">,
): Credentials {
  return issueClientCertificate(ca, {
    ...client,
    serial: randomBytes(15),
    notBefore: new Date(Date.now() - clockSkewMs),
    notAfter: new Date(Math.min(Date.now() + ttlMs, validityOf(ca).until)),
  });
}

/** Returns when a certificate's validity begins and ends, in milliseconds since the Unix epoch. */
export function validityOf({ crt }: Pick<CertificateAuthority, "crt">) {
  const { validFromDate, validToDate } = new X509Certificate(Buffer.from(crt, "base64"));
  return { from: validFromDate.getTime(), until: validToDate.getTime() };
}

/** Derives the key and the serial number from the CA's key, so that nothing has to be stored. */
function deriveCredentials(
  ca: CertificateAuthority,
  purpose: string,
  fromMs: number,
  untilMs: number,
): Credentials {
  const secret = parsePrivateKey(ca.key).export({ format: "der", type: "pkcs8" });
  const derive = (label: string, length: number) =>
    Buffer.from(hkdfSync("sha256", secret, "", `os:admin ${label} ${purpose}`, length));
  const pkcs8 = Buffer.concat([ed25519Header, derive("key", 32)]);

  return issueClientCertificate(ca, {
    subject: { organization: "os:admin" },
    key: createPrivateKey({ key: pkcs8, format: "der", type: "pkcs8" }),
    serial: derive("serial", 15),
    notBefore: new Date(fromMs - clockSkewMs),
    notAfter: new Date(untilMs),
    isReproducible: true,
  });
}
