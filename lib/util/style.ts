/**
 * The one style of all commands. A formatter says what a piece of text is, and the style decides how
 * it looks. Color only repeats what the words say, so nothing is lost without it.
 */
import { styleText } from "node:util";
import { withoutMarks } from "./redact.ts";

export { withoutMarks };

/** Only the terminal's basic colors are used, because its theme fits them to its background. */
const formats = {
  /** A verdict or a heading. */
  strong: ["bold"],
  /** What is done, healthy or added. */
  good: ["green"],
  /** What is under way. */
  busy: ["bold", "blue"],
  warning: ["bold", "yellow"],
  /** What has failed, erases data or cannot be undone. */
  danger: ["bold", "red"],
  /** The old side of a diff. */
  removed: ["red"],
  /** What the reader can skip. */
  faint: ["dim"],
  /** What the user can copy. No other role is cyan, because `markedCommand` relies on that. */
  command: ["bold", "cyan"],
} as const;

/** What a piece of text is to the reader. */
export type Role = keyof typeof formats;

/** Marks text by its role. `gap` has the lines that separate two sections. */
export type Style = Readonly<Record<Role, (text: string) => string> & { gap: readonly string[] }>;

function createStyle(gap: string[], mark: (role: Role, text: string) => string): Style {
  const roles = Object.keys(formats) as Role[];
  const markers = roles.map((role) => [role, (text: string) => text && mark(role, text)]);
  return { ...Object.fromEntries(markers), gap };
}

/** For logs, errors, comments and Pulumi's diagnostics: no marks, and no blank lines. */
export const plainStyle = createStyle([], (_, text) => text);

/** For phoebe's own commands. It always marks, so print the result through {@link forStream}. */
export const screenStyle = createStyle([""], (role, text) =>
  styleText([...formats[role]], text, { validateStream: false }),
);

/** Matches a text that `screenStyle.command` has marked. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: A mark is an escape sequence.
export const markedCommand = /\x1b\[36m[^\x1b]*/;

/** Removes the marks unless Node.js finds colors wanted, by the terminal, NO_COLOR and FORCE_COLOR. */
export const forStream = (text: string, stream: NodeJS.WriteStream = process.stdout) =>
  styleText("bold", "x", { stream }) === "x" ? withoutMarks(text) : text;

/** Joins the sections that have lines, with the style's gap between them. */
export const joinSections = ({ gap }: Style, ...sections: (readonly string[])[]) =>
  sections
    .filter((lines) => lines.length > 0)
    .flatMap((lines, index) => (index > 0 ? [...gap, ...lines] : lines));
