/** Passes a secret to a program that opens its file several times, without storing the secret. */
import { execFileSync } from "node:child_process";
import { constants, mkdtempDisposableSync, openSync, renameSync } from "node:fs";
import { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const pollMilliseconds = 5;

/**
 * Calls `use` with the path of a named pipe, from which every reader gets the whole text. The pipe
 * is in a private folder, and holds nothing once this process is gone.
 */
export async function withNamedPipe<T>(text: string, use: (path: string) => Promise<T>) {
  using folder = mkdtempDisposableSync(join(tmpdir(), "phoebe-"));
  const path = join(folder.path, "input");
  let timer: NodeJS.Timeout | undefined;
  try {
    replacePipe(path);
    return await new Promise<T>((resolve, reject) => {
      // Poll, because a blocking open would occupy one of the four threads of Node.js.
      timer = setInterval(() => {
        try {
          answerReader(path, text);
        } catch (error) {
          reject(error);
        }
      }, pollMilliseconds);
      use(path).then(resolve, reject);
    });
  } finally {
    clearInterval(timer);
  }
}

/** Writes the text to the pipe, if a reader is waiting. */
function answerReader(path: string, text: string): void {
  let fd: number;
  try {
    fd = openSync(path, constants.O_WRONLY | constants.O_NONBLOCK);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENXIO") return;
    throw error;
  }
  // The next reader gets a new pipe. Otherwise this reader could get the text twice.
  replacePipe(path);
  const writer = new Socket({ fd, readable: false });
  // A reader may close the pipe early, and reports by itself if it lacks anything.
  writer.on("error", () => {});
  writer.write(text, () => writer.destroy());
}

function replacePipe(path: string): void {
  execFileSync("/usr/bin/mkfifo", ["-m", "600", `${path}.next`]);
  renameSync(`${path}.next`, path);
}
