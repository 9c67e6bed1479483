/** Makes advice name the command that the user has run. */

/** A command of Pulumi, unless it has an option that phoebe's command lacks. */
const pulumiCommand = /\bpulumi (up|preview)\b(?! --(?!refresh|stack|yes))/g;

/** Matches a command in an instruction, such as "run phoebe up", but not in a description. */
const commandToRun = /(?<=\b[Rr]un:?\s+|PHOEBE_ALLOW=\S+ )phoebe (up|preview)\b(?! --stack)/g;

/**
 * Replaces `pulumi up` and `pulumi preview` in a message. This happens at the output, so that the
 * program and its steps are the same for both commands.
 *
 * @param stack - The value of `--stack`. Without it, the advice could reach another cluster.
 */
export function adaptAdvice(text: string, stack?: string): string {
  const renamed = text.replace(pulumiCommand, "phoebe $1");
  return stack ? renamed.replace(commandToRun, `$& --stack ${stack}`) : renamed;
}
