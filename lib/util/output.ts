/** Standard output and standard error of phoebe's own processes. */
import { writeSync } from "node:fs";
import { escapeControls, filterText, redact, redactValues, registerCredentials } from "./redact.ts";

let writeUnfiltered: ((text: string) => void) | undefined;
let mayMoveCursor = false;

/**
 * Passes everything that this process prints through the filter for secrets. Each entry point calls
 * it first. It wraps the streams, so that it also covers libraries and the traces of crashes.
 */
export function filterOutput(): void {
  registerCredentials(process.env);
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
  const filtered = mayMoveCursor ? redact(text) : filterText(text);
  return filtered === text ? chunk : filtered;
}

/** Prints data as JSON, which stays valid whatever the secrets are. */
export function printJson(data: unknown, indent?: number): void {
  const text = escapeControls(`${JSON.stringify(redactValues(data), undefined, indent)}\n`);
  if (writeUnfiltered) writeUnfiltered(text);
  else process.stdout.write(text);
}

/** Lets a prompt move the cursor. Apply `escapeControls` to any input that it shows. */
export async function whilePrompting<T>(prompt: () => Promise<T>): Promise<T> {
  mayMoveCursor = true;
  try {
    return await prompt();
  } finally {
    mayMoveCursor = false;
  }
}

/** Lets `draw` move the cursor. Apply `filterText` to the text that it shows. */
export function whileDrawing(draw: () => void): void {
  mayMoveCursor = true;
  try {
    draw();
  } finally {
    mayMoveCursor = false;
  }
}

const eraseSequences = { line: "\r\x1b[K", screen: "\x1b[H\x1b[J" };

/** Erases a terminal's last line or its screen, which the filter would not let a write do. */
export function erase(stream: { fd: number; isTTY?: boolean }, what: "line" | "screen"): void {
  if (stream.isTTY) writeSync(stream.fd, eraseSequences[what]);
}
