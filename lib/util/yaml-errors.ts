/** Finds what is wrong with a YAML text, and says it in the terms of the person who typed it. */
import { type Document, isScalar, visit, type YAMLError } from "yaml";
import { truncate } from "./redact.ts";

/** A mistake, and its index in the text. */
export interface SyntaxProblem {
  readonly offset: number;
  readonly reason: string;
}

const noBreakSpace = "it has a no-break space. Use plain spaces";

/** Mistakes that come with pasted text, and that the parser reports only by their consequences. */
const pastingMistakes: readonly (readonly [line: RegExp, reason: string])[] = [
  [/^```/, "it is a Markdown fence. Remove it"],
  [/^ *\t[ \t]*[^\s#]/, "it is indented with a tab. Use spaces"],
  [/^[ -]*([\w./"':-]+:)?\u00a0/, noBreakSpace],
  // As in the cron expression `*/30 * * * *`.
  [/^[^#"']*[:-] +\*(\/\d| )/, "a value that starts with * is an alias. Put it in quotes"],
];

/**
 * Lists the syntax errors of a text's documents.
 *
 * @param secret - Keeps the text out of the reasons.
 */
export function findSyntaxErrors(
  documents: readonly Document[],
  text: string,
  secret?: boolean,
): SyntaxProblem[] {
  const errors = documents
    .flatMap((document) => document.errors)
    // Go needs no space between a closing quote or bracket and a comment.
    .filter(({ code, pos }) => code !== "MISSING_CHAR" || text[pos[0]] !== "#");
  const cause = errors[0] && findPastingMistake(text, errors[0].pos[0]);
  if (cause) return [cause];
  return errors.map((error) => ({ offset: error.pos[0], reason: reasonOf(error, secret) }));
}

/** Looks at the line of an error and at the next, which the parser may have taken for one line. */
function findPastingMistake(text: string, errorOffset: number): SyntaxProblem | undefined {
  let offset = text.slice(0, errorOffset).lastIndexOf("\n") + 1;
  for (const line of text.slice(offset).split("\n", 2)) {
    const [, reason] = pastingMistakes.find(([pattern]) => pattern.test(line)) ?? [];
    if (reason) return { offset, reason };
    offset += line.length + 1;
  }
  return undefined;
}

function reasonOf({ code, message }: YAMLError, secret?: boolean): string {
  if (code === "RESOURCE_EXHAUSTION") return "it is nested too deeply";
  const reason = secret ? code : truncate(message.split("\n", 1)[0] ?? "", 200);
  const isOpenQuote = code === "MISSING_CHAR" && message.endsWith("quote");
  return isOpenQuote ? `${reason}. Add it, or indent the next line` : reason;
}

/** Matches a no-break space as indentation, after a key or a dash, or after a value of one word. */
const misplacedSpace = /^(-|\S*:)?\u00a0|^\S+\u00a0+(#|$)/;

/** Finds no-break spaces, as web pages have them, that YAML takes for text instead of layout. */
export function findNoBreakSpaces(document: Document): SyntaxProblem[] {
  const problems: SyntaxProblem[] = [];
  visit(document, {
    Scalar(_, { type, source = "", range }) {
      if (type === "PLAIN" && misplacedSpace.test(source))
        problems.push({ offset: range?.[0] ?? 0, reason: noBreakSpace });
    },
  });
  return problems;
}

/** Finds a byte order mark from joining files. Helm takes the mark for a part of the next key. */
export function findInnerMark(text: string): SyntaxProblem[] {
  const offset = text.indexOf("\n\ufeff") + 1;
  return offset ? [{ offset, reason: "it starts with a byte order mark (U+FEFF). Remove it" }] : [];
}

/** Finds duplicate keys. */
export function findKeyErrors(document: Document): SyntaxProblem[] {
  const problems: SyntaxProblem[] = [];
  visit(document, {
    Map(_, { items }) {
      const seen = new Set<unknown>();
      for (const key of items.map((item) => item.key).filter(isScalar)) {
        const offset = key.range?.[0] ?? 0;
        if (seen.has(key.value)) problems.push({ offset, reason: "Map keys must be unique" });
        seen.add(key.value);
      }
    },
  });
  return problems;
}
