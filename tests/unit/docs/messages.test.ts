/** Checks that the messages which a guide tells its reader to look for are still printed. */
import { expect, test } from "vitest";
import { captures, proseOf, read, sourceFiles } from "./pages.ts";

/** The product's code, without comments, and with each string that spans several lines joined. */
const source = sourceFiles
  .filter((file) => !file.startsWith("lab/"))
  .map(read)
  .join("\n")
  .replace(/^\s*(\/\/|\/?\*).*/gm, "")
  .replace(/["`] \+\s+["`]/g, "");

/** Returns the code spans in the first column of a page's tables of messages. */
const messagesIn = (page: string) =>
  captures(proseOf(page), /^\| The (?:screen|error) says \|.*\n((?:\|.*\n)+)/gm)
    .flatMap((table) => captures(table, /^\|(.*?)\|/gm))
    .flatMap((cell) => captures(cell, /`(.+?)`/g));

test.each(["troubleshoot", "extensions"])("%s.md quotes messages that phoebe has", (guide) => {
  const messages = messagesIn(`docs/guides/${guide}.md`);
  expect(messages).not.toEqual([]);
  expect(messages.filter((message) => !source.includes(message))).toEqual([]);
});
