/** The tools that `phoebe integrate` configures. */
export const integrations = ["github", "renovate", "mise"] as const;

/** A tool for which phoebe can write configuration. */
export type Integration = (typeof integrations)[number];
