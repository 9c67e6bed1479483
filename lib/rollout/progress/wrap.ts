/** Wraps the output of `phoebe` and Pulumi's "Diagnostics" for a terminal of 100 columns. */
import wrapAnsi from "wrap-ansi";
import { markedCommand, withoutMarks } from "../../util/style.ts";

/** Returns the width of a line, which is less in a narrow terminal. Pulumi indents by four columns. */
export const maxColumns = () => Math.min(96, process.stdout.columns || Infinity);

/**
 * What looks like something to copy, within text that cannot have marks, such as an error's message.
 * A wrong guess only moves a line break.
 */
const unmarkedCommands = [
  /PHOEBE_ALLOW=\S+ (?=pulumi|phoebe)|(pulumi|phoebe) up( --stack \S+)?/,
  /phoebe:allow: \[[^[\]]*\]|--erase-data \S+( \\)?|\{.{0,500}\}/,
  // Any other command is taken to reach to the end of its clause.
  /(?<=^|[Rr]un |with |: |\()(phoebe|pulumi|kubectl|talosctl|helm|sops|git|npm)(?<!^phoebe) .*?(?=[.,;)] |$)/,
];

/** A list's marker, or another word that is too short for a line of its own. */
const shortFirstWord = /^\S{1,3} /;

const unbreakable = new RegExp(
  [markedCommand, ...unmarkedCommands, shortFirstWord].map(({ source }) => source).join("|"),
  "g",
);
const noBreakSpace = "\u00a0";

/**
 * Breaks a line between words, but never within a command. A list item continues below its text.
 *
 * @param indent - The least number of spaces before each further line of any other text.
 */
export function wrap(line: string, indent = 2): string[] {
  const columns = maxColumns();
  if (withoutMarks(line).length <= columns) return [line];
  const text = line.trimStart();
  const margin = line.length - text.length;
  const marker = /^(-|\d\.) /.exec(withoutMarks(text))?.[0];
  const hanging = marker ? margin + marker.length : Math.max(margin, indent);
  const fill = (words: string, spaces: number) => wrapAnsi(words, columns - spaces).split("\n");

  const joined = text.replace(unbreakable, (words) => words.replaceAll(" ", noBreakSpace));
  // wrap-ansi has one width for all lines, so the lines after the first are filled again.
  const [first = "", ...rest] = fill(joined, margin);
  return [first, ...(rest.length > 0 ? fill(rest.join(" "), hanging) : [])].map(
    (row, index) => " ".repeat(index > 0 ? hanging : margin) + row.replaceAll(noBreakSpace, " "),
  );
}

/** Wraps a plan or a status. The rest of a row is indented further than the details below a row. */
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
