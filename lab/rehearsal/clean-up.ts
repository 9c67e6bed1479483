/**
 * The process that deletes the files of a rehearsal that was killed. The rehearsal holds the other
 * end of this process's standard input, which therefore ends when the rehearsal does.
 */
import { text } from "node:stream/consumers";
import { removeAbandonedRehearsal } from "./workspace.ts";

await text(process.stdin);
await removeAbandonedRehearsal();
