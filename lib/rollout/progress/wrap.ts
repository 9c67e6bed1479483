/** Wraps the text that Pulumi prints under "Diagnostics", for a terminal of 100 columns. */

/** Pulumi indents the text by four columns. */
export const maxColumns = 96;

const upOrOverride = /(PHOEBE_ALLOW=\S+ )?pulumi up|phoebe:allow: \[.*?\]/g;

/** A command within a sentence, which is taken to reach to the end of its clause. */
const inlineCommand =
  /(?<=^ +|[Rr]un |with |: |\()(phoebe|pulumi(?! up)|kubectl|talosctl|helm|sops|git|npm) .*?(?=[.,;)] |$)/;
const inlinePatch = /\{.*\}/;
const toCopy = new RegExp(
  `${upOrOverride.source}|${inlineCommand.source}|${inlinePatch.source}`,
  "g",
);

/**
 * Breaks a line between words.
 *
 * @param commands - Matches what has to stay on one line, so that it can be copied.
 */
export function wrap(line: string, commands = upOrOverride): string[] {
  const unbreakable = line.replace(commands, ({ length }) => "_".repeat(length));
  const end = unbreakable.lastIndexOf(" ", maxColumns);
  const indent = /^\d\. |^ {3}/.test(line) ? "   " : "  ";
  const isToCopy = line.startsWith("     ");
  if (line.length <= maxColumns || end <= indent.length || isToCopy) return [line];
  return [line.slice(0, end), ...wrap(`${indent}${line.slice(end + 1)}`, commands)];
}

/** Wraps a message, and leaves room for the label that Pulumi puts before it. */
export function wrapMessage(label: "warning: " | "error: ", text: string): string {
  // With a placeholder, the label's colon cannot be mistaken for the start of a command.
  const lines = `${"_".repeat(label.length)}${text}`.split("\n");
  return lines
    .flatMap((line) => wrap(line, toCopy))
    .join("\n")
    .slice(label.length);
}
