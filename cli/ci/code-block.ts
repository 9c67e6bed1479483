/** Quotes the output of a job in a comment. */

/** The combined length of the results. GitHub allows 65,536 characters, headings included. */
export const maxLength = 60_000;

/** Quotes untrusted text, so that none of it is read as Markdown. `limit` is in characters. */
export function codeBlock(text: string, language = "", limit = maxLength): string {
  const shown = text.length > limit ? `${text.slice(0, limit)}\n… truncated, see the log` : text;
  // The text cannot close a fence that is longer than any run of backticks in it.
  const fence = "````";
  return `${fence}${language}\n${shown.replaceAll(/`{4,}/g, "```")}\n${fence}`;
}

/** Returns a stack's or a workflow's name without the characters that could be markup. */
export const plainName = (name: string) => name.replace(/[^\w./-]+|-{2,}/g, "-").slice(0, 100);
