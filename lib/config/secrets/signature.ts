/** Signs certificates with each type of key that a cluster's CA can have. */
import { type KeyObject, sign } from "node:crypto";
import { p256, p384, p521 } from "@noble/curves/nist.js";

/** How a CA's key signs. */
export interface Signer {
  /** The fields of the certificate's AlgorithmIdentifier. */
  readonly identifier: { readonly algorithm: string; readonly parameters?: null };
  /** Returns a signature, which may be random. */
  readonly sign: (data: Buffer) => Uint8Array;
  /** Returns the same signature for the same data. For ECDSA, this takes about 50 ms. */
  readonly signDeterministically: (data: Buffer) => Uint8Array;
}

/** The curves that Go's TLS supports, by OpenSSL's name, each with the digest of its strength. */
const curves = new Map([
  ["prime256v1", { ecdsa: p256, digest: "sha256", algorithm: "1.2.840.10045.4.3.2" }],
  ["secp384r1", { ecdsa: p384, digest: "sha384", algorithm: "1.2.840.10045.4.3.3" }],
  ["secp521r1", { ecdsa: p521, digest: "sha512", algorithm: "1.2.840.10045.4.3.4" }],
]);

/** The keys that have a signer, for messages. */
export const signingKeyTypes = "an RSA, Ed25519 or ECDSA (P-256, P-384 or P-521)";

/** Returns the signer for a private key, or undefined if phoebe cannot sign with its type. */
export function signerFor(key: KeyObject): Signer | undefined {
  const withNode = (identifier: Signer["identifier"], digest: string | null): Signer => {
    const signData = (data: Buffer) => sign(digest, data, key);
    return { identifier, sign: signData, signDeterministically: signData };
  };
  if (key.asymmetricKeyType === "ed25519") return withNode({ algorithm: "1.3.101.112" }, null);
  if (key.asymmetricKeyType === "rsa")
    return withNode({ algorithm: "1.2.840.113549.1.1.11", parameters: null }, "sha256");

  const curve = curves.get(key.asymmetricKeyDetails?.namedCurve ?? "");
  if (!curve) return undefined;
  return {
    ...withNode({ algorithm: curve.algorithm }, curve.digest),
    // Node.js only signs with a random nonce. The library derives the nonce, as in RFC 6979.
    signDeterministically(data) {
      const secret = Buffer.from(key.export({ format: "jwk" }).d ?? "", "base64url");
      return curve.ecdsa.sign(data, secret, { format: "der", lowS: true, extraEntropy: false });
    },
  };
}
