/** Prints a command's messages. Data, such as a config or a path, is printed as it is instead. */
import { wrap } from "../lib/rollout/progress/wrap.ts";
import { filterText } from "../lib/util/redact.ts";
import { forStream } from "../lib/util/style.ts";

/** Breaks long lines between words in a terminal. A pipe keeps them, so that grep finds them. */
function format(text: string, stream: NodeJS.WriteStream): string {
  // Filter the text first, because a wrapped secret would not be recognized.
  const lines = filterText(text).split("\n");
  return forStream((stream.isTTY ? lines.flatMap((line) => wrap(line)) : lines).join("\n"), stream);
}

/** Prints a message on standard output. */
export const print = (text: string) => console.log(format(text, process.stdout));

/** Prints an error, a warning or the text of a question on standard error. */
export function printToStderr(text: string): void {
  process.stderr.write(`${format(text, process.stderr)}\n`);
}
