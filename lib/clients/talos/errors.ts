/** Classifies and shortens the errors that talosctl and Talos give as text. */

import { ClientError, type FailureKind } from "../../util/errors.ts";
import { redacted } from "../../util/redact.ts";

/** Classifies what a failed talosctl has printed. */
export const talosctlError = (output: string) =>
  new ClientError(kindOf(output), withoutGrpcLayers(output));

function kindOf(output: string): FailureKind {
  // "unavailable" means temporary: the request can succeed once the other operation has ended.
  if (/already in progress/.test(output)) return "unavailable";
  // talosctl 1.15 no longer falls back to the image API that Talos had up to 1.12.
  if (output.includes("unknown service machine.ImageService")) return "unsupported";
  if (/code = (InvalidArgument|FailedPrecondition)/.test(output)) return "rejected";
  if (/upgrade failed with exit code|error pulling upgrade image/.test(output)) return "rejected";
  return tlsFailureIn(output) ?? "unavailable";
}

/** Classifies an error of Go's TLS library. Undefined for any other error. */
export function tlsFailureIn(text: string): FailureKind | undefined {
  if (/unknown (certificate )?authority|certificate required|bad certificate/.test(text))
    return "untrusted";
  return /x509:|tls:/.test(text) ? "certificate" : undefined;
}

/** Strips the layers in which Go's gRPC library wraps an error. */
export const withoutGrpcLayers = (text: string) =>
  text
    .replace(/rpc error: code = \w+ desc = /g, "")
    .replace(
      /connection error: desc = "transport: .*?((connection|no route|network|i\/o)[^":]*)"/g,
      "$1",
    )
    .replace(/\s+/g, " ");

/** Removes the excerpts of a config from an error of Talos. They may hold a part of a secret. */
export function withoutExcerpts(message: string): string {
  return (
    message
      // The YAML decoder quotes the first characters of a value.
      .replace(/`[^`]*\.\.\.`/g, redacted)
      // Up to Talos 1.13, refusing a live change comes with a diff of the configs.
      .replace(/\bdiff:[\s\S]*/i, `diff: ${redacted}`)
  );
}

/** Returns a value, or throws a retryable `ClientError` if it is missing or empty. */
export function required<T>(value: T | undefined, what: string): T {
  if (!value) throw new ClientError("unavailable", `Talos has not reported its ${what} yet`);
  return value;
}
