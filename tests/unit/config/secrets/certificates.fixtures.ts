/** Talos CAs with each type of key, without talosctl. */
import { createPrivateKey, type KeyObject } from "node:crypto";
import {
  type CertificateAuthority,
  issueClientCertificate,
} from "../../../../lib/config/secrets/x509.ts";

const seed = Buffer.from(`302e020100300506032b657004220420${"07".repeat(32)}`, "hex");
const ed25519Key = createPrivateKey({ key: seed, format: "der", type: "pkcs8" });

/** An Ed25519 CA that is the same in every run. */
export const fixedCa: CertificateAuthority = {
  crt: btoa(`-----BEGIN CERTIFICATE-----
MIIBNDCB56ADAgECAhRtGTBpWc3K1DelS29oc/Y02HK3ezAFBgMrZXAwEDEOMAwG
A1UECgwFdGFsb3MwHhcNMjcwMTA4MTc0NjAzWhcNMzcwMTA1MTc0NjAzWjAQMQ4w
DAYDVQQKDAV0YWxvczAqMAUGAytlcAMhAOpKbGPinFIKvvVQexMuxfmVR3auvr57
kkIe6mkURtIso1MwUTAdBgNVHQ4EFgQUTF7OQCOgNB7irP/MTRcVSoVPAuUwHwYD
VR0jBBgwFoAUTF7OQCOgNB7irP/MTRcVSoVPAuUwDwYDVR0TAQH/BAUwAwEB/zAF
BgMrZXADQQC+/VK9IQku5onCZrEBFDxigUUTQigZaFCQ0uDaR9af+yZsMZzvG5EZ
zrqQwJkqulNwlkdT43TjGTEAKUiX7ckF
-----END CERTIFICATE-----
`),
  key: btoa(String(ed25519Key.export({ format: "pem", type: "pkcs8" }))),
};

/** Returns a certificate for a key, and that key. Like Talos, it writes an ECDSA key as SEC 1. */
export function caWith(key: KeyObject): CertificateAuthority {
  const { crt } = issueClientCertificate(fixedCa, {
    subject: { organization: "talos" },
    key,
    serial: Buffer.of(1),
    notBefore: new Date(Date.now() - 60_000),
    notAfter: new Date(Date.now() + 3650 * 86_400_000),
  });
  const type = key.asymmetricKeyType === "ec" ? "sec1" : "pkcs8";
  return { crt, key: btoa(String(key.export({ format: "pem", type }))) };
}
