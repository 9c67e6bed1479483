/** The exit codes of every `phoebe` command. */
export const exitCodes = {
  success: 0,
  error: 1,
  different: 2,
  unknown: 3,
  interrupted: 130,
  brokenPipe: 141,
} as const;

/** What each exit code means, for `--help` and the reference. */
export const exitCodeMeanings: Record<keyof typeof exitCodes, string> = {
  success: "success",
  error: "the command failed, was refused, or had invalid options or configuration",
  different: "the cluster differs from the stack (status, import)",
  unknown: "something could not be checked (status, validate, render)",
  interrupted: "interrupted by Ctrl-C (other signals: 128 plus the signal's number)",
  brokenPipe: "standard output was closed before the command had finished",
};
