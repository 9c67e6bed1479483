import "reflect-metadata"; // the x509 library needs it to be there first
import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  hkdfSync,
  type KeyObject,
  randomBytes,
  webcrypto,
} from "node:crypto";
import * as x509 from "@peculiar/x509";
import type { Credentials } from "../clients/credentials.ts";
import { type Bundle, privateKey } from "./secrets.ts";

const day = 86_400_000;

/**
 * The stack's own certificate for the Talos API. Its key is derived from the CA's, so it is always the same:
 * another one in each run would change every resource.
 */
export function talosCredentials({ certs: { os } }: Bundle): Promise<Credentials> {
  const { notBefore, notAfter } = new x509.X509Certificate(pem(os.crt));
  return derived(os, "resources", notBefore.getTime(), notAfter.getTime());
}

/** The same for people. It is renewed every 180 days and valid for a year. */
export function peoplesCredentials(
  { certs: { os } }: Bundle,
  now = Date.now(),
): Promise<Credentials> {
  const born = Math.min(new x509.X509Certificate(pem(os.crt)).notBefore.getTime(), now);
  const period = Math.floor((now - born) / (180 * day));
  const start = born + period * 180 * day;
  return derived(os, `period ${period}`, start, start + 365 * day);
}

/** An administrator's certificate for the Kubernetes API that is valid for less than an hour. */
export function kubernetesCredentials({ certs: { k8s } }: Bundle): Promise<Credentials> {
  const { privateKey: key } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  return issue(
    k8s,
    "O=system:masters, CN=phoebe",
    key,
    randomBytes(15),
    Date.now() - day,
    Date.now() + 3_000_000,
  );
}

function derived(
  ca: Bundle["certs"]["os"],
  purpose: string,
  from: number,
  to: number,
): Promise<Credentials> {
  const secret = privateKey(ca.key).export({ format: "der", type: "pkcs8" });
  const derive = (what: string, length: number) =>
    Buffer.from(hkdfSync("sha256", secret, "", `os:admin ${what} ${purpose}`, length));
  // An Ed25519 key in PKCS #8 is these bytes and the seed.
  const pkcs8 = Buffer.concat([
    Buffer.from("302e020100300506032b657004220420", "hex"),
    derive("key", 32),
  ]);
  const key = createPrivateKey({ key: pkcs8, format: "der", type: "pkcs8" });
  return issue(ca, "O=os:admin", key, derive("serial", 15), from - day, to); // a node's clock may be behind
}

async function issue(
  ca: { crt: string; key: string },
  subject: string,
  key: KeyObject,
  serial: Buffer,
  notBefore: number,
  notAfter: number,
): Promise<Credentials> {
  const issuer = new x509.X509Certificate(pem(ca.crt));
  const signingKey = privateKey(ca.key);
  const signingAlgorithm = algorithmOf(signingKey);
  const ownKeyId = issuer.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject,
      issuer: issuer.subjectName,
      serialNumber: `01${serial.toString("hex")}`,
      notBefore: new Date(notBefore),
      notAfter: new Date(notAfter),
      publicKey: createPublicKey(key).toCryptoKey(algorithmOf(key), true, ["verify"]),
      signingKey: signingKey.toCryptoKey(signingAlgorithm, false, ["sign"]),
      signingAlgorithm,
      extensions: [
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
        // Exactly this one: Talos refuses a client whose certificate has a further usage.
        new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.clientAuth]),
        ...(ownKeyId ? [new x509.AuthorityKeyIdentifierExtension(ownKeyId)] : []),
      ],
    },
    webcrypto as unknown as typeof globalThis.crypto,
  );
  const encode = (text: string) => Buffer.from(text).toString("base64");
  return {
    ca: ca.crt,
    crt: encode(certificate.toString("pem")),
    key: encode(key.export({ format: "pem", type: "pkcs8" }).toString().trimEnd()),
  };
}

/** How a key signs. Talos makes Ed25519 and P-256 keys; an older CA may have RSA. */
function algorithmOf({ asymmetricKeyType, asymmetricKeyDetails }: KeyObject) {
  if (asymmetricKeyType === "ed25519") return { name: "Ed25519" };
  if (asymmetricKeyType === "rsa") return { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" };
  const namedCurve = { prime256v1: "P-256", secp384r1: "P-384", secp521r1: "P-521" }[
    asymmetricKeyDetails?.namedCurve ?? ""
  ];
  return { name: "ECDSA", namedCurve: namedCurve ?? "P-256", hash: "SHA-256" };
}

const pem = (base64: string) => Buffer.from(base64, "base64").toString("utf8");
