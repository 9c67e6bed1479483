/**
 * Recognizes the Secrets that another tool fills in before it applies them. Applied as they are
 * written, their placeholders would become the passwords.
 */
import { basename } from "node:path";
import { matchesAny } from "../../util/strings.ts";
import { isReference } from "../secrets/references.ts";
import { fieldError, kindOf, mappingAt, type SourceDocument } from "./documents.ts";

/** Whether a file has the name of a template, such as `a.yaml.j2` or `a.tmpl.yaml`. */
export const isNamedLikeTemplate = (path: string) =>
  /\.ya?ml\.\w+$|\.(tpl|tmpl|gotmpl|template|j2|example|sample)\.ya?ml$/.test(basename(path));

/** The schemes of addresses. Any other may be that of a secret manager, as each has its own. */
const addressSchemes = new Set(
  `http https ws wss ssh git oci docker file unix tcp udp sctp icmp tls ssl starttls dns quic grpc
  grpcs ftp ftps sftp smb nfs s3 s3a gs b2 swift ldap ldaps ldapi smtp smtps imap imaps postgres
  postgresql postgis pgsql psql cockroachdb ecto mysql mysql2 mariadb sqlite sqlite3 libsql duckdb
  sqlserver mssql oracle mongodb bolt neo4j cassandra couchbase influxdb etcd redis rediss sentinel
  valkey memcached clickhouse amqp amqps mqtt mqtts nats kafka rtsp rtsps rtmp rtmps srt stun turn
  socks5 socks5h spiffe otpauth discord slack teams matrix matrixs telegram tgram ntfy ntfys gotify
  gotifys pushover pover mailto mailtos`.split(/\s+/),
);

/** Matches a whole value in the syntax of Jinja, Go or envsubst. */
const wholePlaceholder = /^(\{\{.*\}\}|\$[A-Z_][A-Z0-9_]*)$/;

/** Matches the references of vals, Akeyless, Vault and argocd-vault-plugin, whatever they contain. */
const knownReference = /(?<![\w+.-])(ref\+\w+|ak|vault):\/\/|<path:[^>\n]*#[^>\n]*>/;

/** Matches the URLs that are addresses by their form. */
const addressForms = [
  // A login or a port.
  /:\/\/[^/]*(@|:\d)/,
  // JDBC, and an app's callback, whose scheme is a reversed domain name.
  /^(jdbc:|\w+\.)/,
];

function hasPlaceholder(value: string): boolean {
  const urls = value.matchAll(/(?<![\w+.-])(?:jdbc:)?([a-z][a-z0-9]*)[\w+.-]*:\/\/[^\s/]*/g);
  return (
    wholePlaceholder.test(value.trim()) ||
    knownReference.test(value) ||
    urls.some(([url, scheme = ""]) => !addressSchemes.has(scheme) && !matchesAny(addressForms, url))
  );
}

/** @throws {ConfigError} If the document is a Secret with a value that may be a placeholder. */
export function assertNoPlaceholders(document: SourceDocument): void {
  if (kindOf(document) !== "Secret") return;
  const advice = "Write an op:// reference, or encrypt the value with SOPS";
  for (const field of ["data", "stringData"]) {
    for (const [key, value] of Object.entries(mappingAt(document.content, field))) {
      if (isReference(value) || value === null || value === "") continue;
      const refuse = (detail: string) => fieldError(document, `${field}.${key}`, detail);
      if (isNamedLikeTemplate(document.path))
        throw refuse(`may be a placeholder, because the file is a template. ${advice}`);
      // Without quotes, YAML reads {{ name }} as a mapping.
      if (typeof value === "object" || hasPlaceholder(String(value)))
        throw refuse(
          `looks like another tool's placeholder. ${advice}. If it is the real value, put it ` +
            "under data, in base64",
        );
    }
  }
}
