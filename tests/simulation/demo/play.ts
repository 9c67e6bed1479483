/** Prints the demo's frames. */
import { setTimeout } from "node:timers/promises";
import { styleText } from "node:util";
import type { Frame } from "./story.ts";

/** Returns the text that remains once all frames were shown. */
export const transcriptOf = (frames: readonly Frame[]) =>
  frames.flatMap(({ kind, lines }) => (kind === "progress" ? [] : lines)).join("\n");

/**
 * Shows the frames in a terminal. No mode of the terminal is changed and the cursor stays visible,
 * so there is nothing to restore after Ctrl-C.
 */
export async function play(
  frames: readonly Frame[],
  write: (text: string) => unknown,
  sleep: (milliseconds: number) => Promise<unknown> = setTimeout,
): Promise<void> {
  let eraseProgress = "";
  for (const { kind, lines, seconds } of frames) {
    const text = lines.join("\n");
    write(`${eraseProgress}${kind === "comment" ? styleText("cyan", text) : text}\n`);
    // Moves the cursor up to the frame's first line, and erases from there.
    eraseProgress = kind === "progress" ? `\x1b[${lines.length}F\x1b[J` : "";
    await sleep(seconds * 1000);
  }
}
