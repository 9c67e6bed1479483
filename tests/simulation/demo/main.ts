/** `npm run demo`: shows a rollout on the simulation. It needs only Node.js. */
import { useTestEnvironment } from "../../support/environment.ts";
import { play, transcriptOf } from "./play.ts";
import { recordStory } from "./story.ts";

useTestEnvironment();
const frames = await recordStory();
if (process.stdout.isTTY && process.env.TERM !== "dumb")
  await play(frames, (text) => process.stdout.write(text));
// Unlike `write`, `console.log` ignores a pipe that its reader has closed, as `head` does.
else console.log(transcriptOf(frames));
