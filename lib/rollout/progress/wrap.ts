/** Wraps the output of `phoebe` and Pulumi's "Diagnostics" for a terminal of 100 columns. */

/** Returns the width of a line, which is less in a narrow terminal. Pulumi indents by four columns. */
export const maxColumns = () => Math.min(96, process.stdout.columns || Infinity);

const upOrOverride =
  /(PHOEBE_ALLOW=\S+ )?(pulumi|phoebe) up( --stack \S+)?|phoebe:allow: \[.*?\]|^See \S+/g;

/** A command within a sentence, which is taken to reach to the end of its clause. */
const inlineCommand =
  /(?<=^ +|[Rr]un |with |: |\()((phoebe|pulumi)(?! up)|kubectl|talosctl|helm|sops|git|npm) .*?(?=[.,;)] |$)/;
const inlinePatch = /\{.*\}/;
const toCopy = new RegExp(
  `${upOrOverride.source}|${inlineCommand.source}|${inlinePatch.source}`,
  "g",
);

/**
 * Breaks a line between words.
 *
 * @param commands - Matches what has to stay on one line, so that it can be copied.
 * @param indent - What each further line begins with.
 */
export function wrap(
  line: string,
  commands = upOrOverride,
  indent = /^\d\. |^ {3}/.test(line) ? "   " : "  ",
): string[] {
  const isToCopy = line.startsWith("     ");
  if (line.length <= maxColumns() || isToCopy) return [line];
  const unbreakable = line.replace(commands, ({ length }) => "_".repeat(length));
  const lastFitting = unbreakable.lastIndexOf(" ", maxColumns());
  const end = lastFitting > indent.length ? lastFitting : unbreakable.indexOf(" ", maxColumns());
  if (end < 0) return [line];
  return [line.slice(0, end), ...wrap(indent + line.slice(end).trimStart(), commands, indent)];
}

/** Wraps a plan or a status. The rest of a row is indented further than the details below a row. */
export const wrapRows = (text: string) =>
  text
    .split("\n")
    .flatMap((line) => wrap(line, toCopy, "    "))
    .join("\n");

/** Wraps a message, and leaves room for the label that Pulumi puts before it. */
export function wrapMessage(label: "warning: " | "error: ", text: string): string {
  // With a placeholder, the label's colon cannot be mistaken for the start of a command.
  const lines = `${"_".repeat(label.length)}${text}`.split("\n");
  return lines
    .flatMap((line) => wrap(line, toCopy))
    .join("\n")
    .slice(label.length);
}
