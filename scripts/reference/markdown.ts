/** Formats text from the code as Markdown. */

/** Formats text as inline code. */
export const code = (text: string) => `\`${text}\``;

/** Capitalizes and ends a description. Escapes `<` outside code, where it would start a tag. */
export function sentence(text: string): string {
  const escaped = text.replace(/(`[^`]*`)|</g, (_, inlineCode) => inlineCode ?? "&lt;");
  return escaped.replace(/^[a-z]/, (first) => first.toUpperCase()).replace(/\.?$/, ".");
}

/** Formats a table. Returns an empty string if it has no rows. */
export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return "";
  return [header, header.map(() => "---"), ...rows]
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`)
    .join("\n");
}
