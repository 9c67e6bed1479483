/**
 * The limit on what a Pulumi `Command` prints. The provider passes a command's previous standard
 * error to its next run in an environment variable, and Linux refuses to start a process with a
 * variable of more than 128 KiB.
 */
const maxBytes = 60 * 1024;

/** Returns a logger that stops printing before the output is too long for the next run. */
export function limitOutput(print: (line: string) => void): (line: string) => void {
  let bytes = 0;
  return (line) => {
    if (bytes > maxBytes) return;
    bytes += Buffer.byteLength(line) + 1;
    print(bytes > maxBytes ? "further output is only written to the run's log" : line);
  };
}
