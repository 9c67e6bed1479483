/** Finds errors in the output of `talosctl logs` and `talosctl dmesg`. */

/** The node's address, and for a container the runtime's timestamp, stream and tag. */
const linePrefix = /^\S+: (\S+ std(out|err) [FP] )?/;
/** Matches the unstructured error line that cobra or Go's flag package prints before exiting. */
const plainError = /^(Error: |flag provided but not defined|invalid (boolean )?value )/;
/** A klog or JSON record, as opposed to the usage text that may follow an error. */
const logRecord = /^([IWEF]\d{4} |\{"|panic: )/;

/** Errors caused by the config alone. Others, such as a refused connection, may be transient. */
const configErrors = [
  /unknown (shorthand )?flag|flag provided but not defined/,
  /invalid (argument|(boolean )?value) ".*" for /,
  /unrecognized feature gate|cannot set feature gate/,
  /admission-plugins plugin ".*" is unknown|is not a valid mode/,
  /invalid (authentication|authorization) configuration|strict decoding error/,
  /failed to validate kubelet (configuration|flags)/,
  /--[\w-]+ (must|should|can ?not) be /,
];

/** The error with which a program's last run ended, if its config is the cause. */
export function findConfigError(log: string): string | undefined {
  const last = log
    .split("\n")
    .map((line) => line.replace(linePrefix, ""))
    .findLast((line) => plainError.test(line) || logRecord.test(line));
  if (!last) return undefined;
  if (last.includes('"failed to verify flags"')) return errorField(last);

  const isPlain = plainError.test(last);
  if (!isPlain && !last.includes('"command failed"')) return undefined;
  const error = isPlain ? last.replace(/^Error: /, "") : errorField(last);
  return configErrors.some((pattern) => pattern.test(error)) ? error : undefined;
}

/** Why a Talos controller's last run failed. Empty if it has been restarted without failing. */
export function findControllerError(log: string, controller: string): string {
  const last = log
    .split("\n")
    .findLast(
      (line) => line.includes(`"${controller}"`) && /controller (failed|starting)/.test(line),
    );
  return errorField(last ?? "");
}

/**
 * Returns the reason why Talos has halted the boot, if it has. In the kernel log, the cause follows
 * the "failed, rebooting" line, either as one line or as a list.
 */
export function findBootError(dmesg: string): string | undefined {
  const text = dmesg.replace(/^.*?\[\d{4}-[^\]]+\]: (\[talos\] )?/gm, "");
  const match = /(\w+ failed), rebooting in \d+ minutes.*\n(.+(?:\n\s*\* .+)*)/.exec(text);
  return match ? `${match[1]}: ${match[2]}`.replace(/\s+/g, " ") : undefined;
}

/**
 * Extracts the `err` or `error` field of a log record. Go's quoting is not always valid JSON, so
 * this does not use `JSON.parse`.
 */
function errorField(record: string): string {
  const [, quoted = ""] = /(?:\berr=|"err(?:or)?": ?)"((?:[^"\\]|\\.)*)"/.exec(record) ?? [];
  const escapes: Record<string, string> = { n: "\n", t: "\t" };
  return quoted.replace(/\\(["\\nt])/g, (_, character: string) => escapes[character] ?? character);
}
