/**
 * Issues X.509 certificates, which Node.js can only read. This uses the ASN.1 layer of
 * `@peculiar/x509`: the full library is slow to load, and needs a global polyfill.
 *
 * @see https://www.rfc-editor.org/rfc/rfc5280#section-4.1
 */
import { createPublicKey, type KeyObject, X509Certificate } from "node:crypto";
import { AsnConvert, OctetString } from "@peculiar/asn1-schema";
import * as asn1 from "@peculiar/asn1-x509";
import type { Credentials } from "../../clients/credentials.ts";
import { UserError } from "../../util/errors.ts";
import { parsePrivateKey } from "./bundle-checks.ts";
import { signerFor, signingKeyTypes } from "./signature.ts";

/** A CA's certificate and private key, each as base64-encoded PEM. */
export type CertificateAuthority = Omit<Credentials, "ca">;

/** What a client certificate says. */
export interface CertificateRequest {
  /** Talos reads the organization as a role, and Kubernetes as a group. */
  readonly subject: { readonly organization: string; readonly commonName?: string };
  /** The client's private key. */
  readonly key: KeyObject;
  /** At most 19 bytes. */
  readonly serial: Buffer;
  readonly notBefore: Date;
  readonly notAfter: Date;
  /** If true, the same request always gives the same certificate. */
  readonly isReproducible?: boolean;
}

/**
 * Issues a TLS client certificate.
 *
 * @throws {UserError} If phoebe cannot sign with the type of the CA's key.
 */
export function issueClientCertificate(
  ca: CertificateAuthority,
  request: CertificateRequest,
): Credentials {
  const signer = signerFor(parsePrivateKey(ca.key));
  if (!signer) throw new UserError(`The key of a CA has to be ${signingKeyTypes} key.`);
  const signatureAlgorithm = new asn1.AlgorithmIdentifier(signer.identifier);
  const tbsCertificate = buildUnsigned(ca, request, signatureAlgorithm);

  const sign = request.isReproducible ? signer.signDeterministically : signer.sign;
  const signatureValue = Uint8Array.from(sign(toDer(tbsCertificate))).buffer;
  const certificate = new asn1.Certificate({ tbsCertificate, signatureAlgorithm, signatureValue });
  return {
    ca: ca.crt,
    crt: btoa(new X509Certificate(toDer(certificate)).toString()),
    key: btoa(request.key.export({ format: "pem", type: "pkcs8" }).toString()),
  };
}

const toDer = (value: object) => Buffer.from(AsnConvert.serialize(value));

function buildUnsigned(
  ca: CertificateAuthority,
  request: CertificateRequest,
  signature: asn1.AlgorithmIdentifier,
) {
  const issuer = AsnConvert.parse(
    new X509Certificate(atob(ca.crt)).raw,
    asn1.Certificate,
  ).tbsCertificate;
  const publicKey = createPublicKey(request.key).export({ format: "der", type: "spki" });
  return new asn1.TBSCertificate({
    version: asn1.Version.v3,
    // The leading byte keeps the number positive.
    serialNumber: Uint8Array.of(1, ...request.serial).buffer,
    signature,
    issuer: issuer.subject,
    validity: new asn1.Validity(request),
    subject: buildName(request.subject),
    subjectPublicKeyInfo: AsnConvert.parse(publicKey, asn1.SubjectPublicKeyInfo),
    extensions: buildExtensions(issuer),
  });
}

function buildName({ organization, commonName }: CertificateRequest["subject"]): asn1.Name {
  const oids = { organization: "2.5.4.10", commonName: "2.5.4.3" };
  const attribute = (type: string, utf8String: string) =>
    new asn1.RelativeDistinguishedName([
      new asn1.AttributeTypeAndValue({ type, value: new asn1.AttributeValue({ utf8String }) }),
    ]);
  const name = new asn1.Name([attribute(oids.organization, organization)]);
  if (commonName) name.push(attribute(oids.commonName, commonName));
  return name;
}

function buildExtensions(issuer: asn1.TBSCertificate): asn1.Extensions {
  const extensions = new asn1.Extensions();
  const add = (extnID: string, value: object, critical = false) =>
    extensions.push(
      new asn1.Extension({
        extnID,
        critical,
        extnValue: new OctetString(AsnConvert.serialize(value)),
      }),
    );

  add(asn1.id_ce_keyUsage, new asn1.KeyUsage(asn1.KeyUsageFlags.digitalSignature), true);
  // Talos refuses a client certificate that has any other usage.
  add(asn1.id_ce_extKeyUsage, new asn1.ExtendedKeyUsage([asn1.id_kp_clientAuth]));

  const keyId = issuer.extensions?.find(({ extnID }) => extnID === asn1.id_ce_subjectKeyIdentifier);
  if (keyId) {
    const keyIdentifier = AsnConvert.parse(keyId.extnValue, asn1.KeyIdentifier);
    add(asn1.id_ce_authorityKeyIdentifier, new asn1.AuthorityKeyIdentifier({ keyIdentifier }));
  }
  return extensions;
}
