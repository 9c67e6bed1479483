/** The commands that `phoebe init` and `phoebe import` suggest. */

/** The commands that create a stack in a Pulumi backend. */
export const createStackCommands = (stack: string) => [
  "pulumi login --local  # unless you are already logged in to a backend",
  `pulumi stack init ${stack}`,
];

/** Formats commands for the user to run, one per line. */
export const formatNextSteps = (commands: readonly string[]) =>
  `Next: ${commands.join("\n      ")}`;
