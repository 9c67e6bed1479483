/** ECDSA certificates for the TLS servers of tests. */
import "reflect-metadata"; // the x509 library needs this to be loaded first
import { KeyObject, webcrypto } from "node:crypto";
import * as x509 from "@peculiar/x509";

/** A certificate and its key. */
export interface Identity {
  readonly certificate: x509.X509Certificate;
  readonly privateKey: webcrypto.CryptoKey;
}

/** Creates a certificate and its key. Without an issuer, it is self-signed. */
async function issue(
  subject: string,
  extension: x509.Extension,
  issuer?: Identity,
  bits: 256 | 384 = 256,
): Promise<Identity> {
  const signingAlgorithm = { name: "ECDSA", namedCurve: `P-${bits}`, hash: `SHA-${bits}` };
  const keys = await webcrypto.subtle.generateKey(signingAlgorithm, true, ["sign", "verify"]);
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject,
      issuer: issuer?.certificate.subject ?? subject,
      publicKey: keys.publicKey,
      signingKey: (issuer ?? keys).privateKey,
      signingAlgorithm,
      notBefore: new Date(Date.now() - 60_000), // OpenSSL's clock lags by some milliseconds
      extensions: [extension],
    },
    webcrypto as never,
  );
  return { certificate, privateKey: keys.privateKey };
}

/** Creates a CA. Without an issuer, it is a root. */
export const createCa = (subject: string, issuer?: Identity, bits?: 256 | 384) =>
  issue(subject, new x509.BasicConstraintsExtension(true), issuer, bits);

/** Returns an identity's certificate as PEM. */
export const pemOf = ({ certificate }: Identity) => certificate.toString("pem");

/** Returns a certificate for IP addresses and its key, as PEM. Without a CA, it is self-signed. */
export async function createServerCertificate(addresses: readonly string[], ca?: Identity) {
  const names = addresses.map((value) => ({ type: "ip" as const, value }));
  const server = await issue("CN=node", new x509.SubjectAlternativeNameExtension(names), ca);
  const key = KeyObject.from(server.privateKey).export({ format: "pem", type: "pkcs8" });
  return { cert: pemOf(server), key: String(key) };
}
