/**
 * The limit on a step's printed output. The command provider passes a step's previous standard
 * error to its next run in an environment variable, and Linux refuses to start a process with one
 * of more than 128 KiB.
 */
const maxBytes = 60 * 1024;

/** Returns a logger that stops printing before a step's output is too long for its next run. */
export function limitOutput(print: (line: string) => void): (line: string) => void {
  let bytes = 0;
  return (line) => {
    if (bytes > maxBytes) return;
    bytes += Buffer.byteLength(line) + 1;
    print(bytes > maxBytes ? "further output is only written to the run's log" : line);
  };
}
