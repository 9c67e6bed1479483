/** Standard output and standard error of phoebe's own processes. */
import { redact, redactValues } from "./redact.ts";

let writeUnfiltered: ((text: string) => void) | undefined;

/**
 * Passes everything that this process prints through the filter for secrets. Each entry point calls
 * it first. It wraps the streams, so that it also covers libraries and the traces of crashes.
 */
export function filterOutput(): void {
  writeUnfiltered = process.stdout.write.bind(process.stdout);
  for (const stream of [process.stdout, process.stderr]) {
    const write = stream.write.bind(stream) as (...args: unknown[]) => boolean;
    stream.write = (chunk: string | Uint8Array, ...rest: unknown[]) =>
      write(redactChunk(chunk), ...rest);
  }
  // Node.js itself would print the error without using the streams.
  process.on("uncaughtException", (error) => {
    console.error(error);
    process.exit(1);
  });
}

/** Bytes without a secret are left as they are, because they may end within a character. */
function redactChunk(chunk: string | Uint8Array): string | Uint8Array {
  const text = typeof chunk === "string" ? chunk : Buffer.from(chunk).toString();
  const filtered = redact(text);
  return filtered === text ? chunk : filtered;
}

/** Prints data as JSON, which stays valid whatever the secrets are. */
export function printJson(data: unknown, indent?: number): void {
  const text = `${JSON.stringify(redactValues(data), undefined, indent)}\n`;
  if (writeUnfiltered) writeUnfiltered(text);
  else process.stdout.write(text);
}
