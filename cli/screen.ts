/** The output of a command that runs for a while: lines that stay, and below them live lines. */
import { createLogUpdate } from "log-update";
import { wrapRows } from "../lib/rollout/progress/wrap.ts";
import { whileDrawing } from "../lib/util/output.ts";
import { filterText } from "../lib/util/redact.ts";
import { forStream } from "../lib/util/style.ts";

/** How often live lines are brought up to date. */
export const refreshIntervalMs = 250;

/** Standard output. It changes no mode of the terminal, so a kill leaves nothing to restore. */
export class Screen {
  /** Whether lines can be redrawn. If not, print the log's lines instead. */
  readonly isLive = Boolean(process.stdout.isTTY) && process.env.TERM !== "dumb";
  readonly #update = createLogUpdate(process.stdout, { showCursor: true });
  #drawn = "";

  /** Replaces the live lines. Does nothing in a pipe. */
  draw(lines: readonly string[]): void {
    const text = this.#format(lines);
    if (!this.isLive || text === this.#drawn) return;
    this.#drawn = text;
    whileDrawing(() => {
      // Redraw all lines. A partial update would stay garbled once a key has moved the cursor.
      this.#update.clear();
      if (text) this.#update(text);
    });
  }

  /** Erases the live lines, and prints lines that stay. */
  print(lines: readonly string[]): void {
    this.draw([]);
    if (lines.length > 0) console.log(this.#format(lines));
  }

  /** Filters before wrapping, because a wrapped secret would not be recognized. */
  #format(lines: readonly string[]): string {
    const text = filterText(lines.join("\n"));
    return forStream(this.isLive ? wrapRows(text) : text);
  }
}
