/**
 * Recognizes the Secrets that another tool fills in before it applies them. Applied as they are
 * written, their placeholders would become the passwords.
 */
import { basename } from "node:path";
import { isReference } from "../secrets/references.ts";
import { fieldError, kindOf, mappingAt, type SourceDocument } from "./documents.ts";

/** Whether a file has the name of a template, such as `a.yaml.j2` or `a.tmpl.yaml`. */
export const isNamedLikeTemplate = (path: string) =>
  /\.ya?ml\.\w+$|\.(tpl|tmpl|template|j2)\.ya?ml$/.test(basename(path));

/** The schemes of addresses. Each secret manager has a scheme of its own, so those have no list. */
const addressSchemes = new Set(
  `http https ws wss ssh git oci docker file unix tcp udp tls ssl dns grpc grpcs ftp ftps sftp smb
  nfs s3 s3a gs b2 swift ldap ldaps smtp smtps imap imaps postgres postgresql mysql mariadb sqlite
  sqlserver mongodb redis rediss valkey memcached clickhouse amqp amqps mqtt mqtts nats kafka rtsp
  rtmp socks5 socks5h spiffe otpauth`.split(/\s+/),
);

/** Matches a whole value in the syntax of Jinja, Go, envsubst or argocd-vault-plugin. */
const wholePlaceholder = /^(\{\{.*\}\}|\$[A-Z_][A-Z0-9_]*|<path:.*>)$/;

function hasPlaceholder(value: string): boolean {
  // A login or a port shows that a URL is an address, whatever its scheme.
  const urls = value.matchAll(/(?<![\w+.-])([a-z][a-z0-9]*)[\w+.-]*:\/\/(?![^\s/]*(@|:\d))/g);
  return (
    wholePlaceholder.test(value.trim()) ||
    urls.some(([, scheme = ""]) => !addressSchemes.has(scheme))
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
