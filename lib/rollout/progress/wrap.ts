/** Wraps the output of `phoebe` and Pulumi's "Diagnostics" for a terminal of 100 columns. */
import wrapAnsi from "wrap-ansi";
import { markedCommand, withoutMarks } from "../../util/style.ts";

/** Returns the width of a line, which is less in a narrow terminal. Pulumi indents by four columns. */
export const maxColumns = () => Math.min(96, process.stdout.columns || Infinity);

/**
 * The text that has to stay on one line. A marked command is recognized exactly. Errors and Pulumi's
 * diagnostics have no marks, so the other patterns guess. A wrong guess only moves a line break.
 */
const unbreakablePatterns = [
  markedCommand,
  /PHOEBE_ALLOW=\S+ (?=pulumi|phoebe)/,
  /(pulumi|phoebe) up( --stack \S+)?/,
  /phoebe:allow: \[[^[\]]*\]/,
  /--erase-data ('.*'|\S+)( \\)?/,
  // A patch to copy, such as `{machine: {install: {wipe: false}}}`.
  /\{.{0,500}\}/,
  // Any other command, from a lead-in such as "run " to the end of its clause. A line that begins
  // with "phoebe " is taken to be a sentence. A clause does not end within a quoted argument.
  /(?<=^|[Rr]un |with |: |\()(phoebe|pulumi|kubectl|talosctl|helm|sops|git|npm|chmod)(?<!^phoebe) (?:(?<= |\\')'[^']*'|.)*?(?=[.,;)] |$)/,
  // A first word that is too short for a line of its own, such as a list's marker.
  /^\S{1,3} /,
];
const unbreakable = new RegExp(unbreakablePatterns.map(({ source }) => source).join("|"), "g");
const noBreakSpace = "\u00a0";

/**
 * Breaks a line between words, but never within a command. A list item continues below its text.
 *
 * @param minIndent - The least indentation of the continuation lines, except in a list item.
 */
export function wrap(line: string, minIndent = 2): string[] {
  const columns = maxColumns();
  if (withoutMarks(line).length <= columns) return [line];
  const text = line.trimStart();
  const firstIndent = line.length - text.length;
  const listMarker = /^(-|\d\.) /.exec(withoutMarks(text))?.[0];
  const restIndent = listMarker
    ? firstIndent + listMarker.length
    : Math.max(firstIndent, minIndent);
  const fill = (words: string, indent: number) => wrapAnsi(words, columns - indent).split("\n");
  const finish = (row: string, indent: number) =>
    " ".repeat(indent) + row.replaceAll(noBreakSpace, " ");

  const glued = text.replace(unbreakable, (words) => words.replaceAll(" ", noBreakSpace));
  // wrap-ansi has one width for all lines, so the lines after the first are filled again.
  const [first = "", ...overflow] = fill(glued, firstIndent);
  const rest = overflow.length > 0 ? fill(overflow.join(" "), restIndent) : [];
  return [finish(first, firstIndent), ...rest.map((row) => finish(row, restIndent))];
}

/** Wraps a plan or a status. A row continues at four spaces, because its details begin at two. */
export const wrapRows = (text: string) =>
  text
    .split("\n")
    .flatMap((line) => wrap(line, 4))
    .join("\n");

/**
 * Whether a plan is so long that its first line may have left the screen at the question below it.
 * The limit suits a terminal of 24 lines.
 */
export const isLongPlan = (lines: readonly string[]) =>
  wrapRows(lines.join("\n")).split("\n").length > 18;

/** Wraps a message, and leaves room for the label that Pulumi puts before it. */
export function wrapMessage(label: "warning: " | "error: ", text: string): string {
  // With a placeholder, the label's colon cannot be mistaken for the start of a command.
  const lines = `${"_".repeat(label.length)}${text}`.split("\n");
  return lines
    .flatMap((line) => wrap(line))
    .join("\n")
    .slice(label.length);
}
