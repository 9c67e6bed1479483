/** Decides whether new credentials can replace an entry of a kubeconfig or talosconfig. */
import { X509Certificate } from "node:crypto";
import type { Credentials } from "../../lib/clients/credentials.ts";
import { parsePrivateKey } from "../../lib/config/secrets/bundle-checks.ts";
import { expiryOf } from "../../lib/config/secrets/certificates.ts";

/** A client's certificate and its key, each PEM in base64. */
export type Client = Pick<Credentials, "crt" | "key">;

/** A context, a cluster or a user. */
export interface Entry {
  readonly name: string;
  /** The CAs that the entry's cluster trusts, PEM in base64. Empty if the entry embeds no CA. */
  readonly ca?: string;
  /** `other` is a login whose lifetime is unknown, such as a token, a plugin or a file's path. */
  readonly client?: Client | "other";
}

const decode = (base64: string) => Buffer.from(base64, "base64").toString().trim();

/** Returns what would be lost if the new credentials replaced an entry, or undefined if nothing. */
export function findLoss({ ca, client }: Entry, issued: Credentials): string | undefined {
  if (ca === "") return "its CA is not in the file, so it may be for another cluster";
  if (ca !== undefined && !decode(ca).includes(decode(issued.ca))) return "it is from another CA";
  if (client === "other") return "it has a token, a login plugin or a certificate in another file";

  const certificate = client && workingCertificateOf(client);
  if (!certificate) return undefined;
  if (!certificate.verify(new X509Certificate(decode(issued.ca)).publicKey))
    return "it is from another CA";
  const permissions = permissionsOf(certificate);
  if (permissions === permissionsOf(new X509Certificate(decode(issued.crt)))) return undefined;
  return `it has other permissions (${permissions || certificate.subject})`;
}

/**
 * Returns the working certificate that expires last, if it outlives the new credentials.
 *
 * @param entries - Entries for which {@link findLoss} has found nothing.
 */
export function findLonger(entries: readonly Entry[], issued: Credentials): Client | undefined {
  const endOf = (client: Client) => expiryOf({ ...issued, ...client }).getTime();
  return entries
    .flatMap(({ client }) => (typeof client === "object" ? client : []))
    .filter((client) => workingCertificateOf(client) && endOf(client) > endOf(issued))
    .sort((a, b) => endOf(b) - endOf(a))[0];
}

/** Returns a client's certificate, unless it has expired, is damaged or lacks its key. */
function workingCertificateOf({ crt, key }: Client): X509Certificate | undefined {
  try {
    const certificate = new X509Certificate(decode(crt));
    const hasExpired = certificate.validToDate.getTime() < Date.now();
    return !hasExpired && certificate.checkPrivateKey(parsePrivateKey(key))
      ? certificate
      : undefined;
  } catch {
    return undefined;
  }
}

/** Lists a certificate's organizations, which are roles in Talos and groups in Kubernetes. */
const permissionsOf = ({ subject = "" }: X509Certificate) =>
  [...subject.matchAll(/(?:^|\n| \+ )O=(\S+)/g)]
    .map(([, name]) => name)
    .sort()
    .join(", ");
