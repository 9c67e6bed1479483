/** Writes the section that explains overrides. Its table comes from `lib/config/overrides.ts`. */

import { overrideKinds } from "../../lib/config/overrides.ts";
import { code, sentence, table } from "./markdown.ts";

/** Returns the section's Markdown blocks. */
export function documentOverrides(): string[] {
  return [introduction, overrideTable()];
}

const introduction = `## Overrides

An *override* tells phoebe to continue despite one specific problem, and an error shows the one that
fits. For one run, list your overrides in \`PHOEBE_ALLOW\`:

\`\`\`sh
PHOEBE_ALLOW=check/image-drift/w2,deployment/media/plex=2 pulumi up
\`\`\`

Here, \`=2\` lets the run continue while up to two pods of the Deployment \`plex\` are down. Without
it, the limit is one pod. Any other problem still stops the run.

Where the table allows it, you can make an override permanent in your stack file:

\`\`\`yaml
phoebe:allow:
  - pdb/home/plex
\`\`\`

Remove an override when its problem is gone, or it will apply again when the problem returns.`;

function overrideTable(): string {
  const rows = overrideKinds.map(({ form, example, allows, ends, mayBePermanent }) => [
    code(form),
    [sentence(allows), ends && sentence(ends), example !== form && `Example: ${code(example)}`]
      .filter(Boolean)
      .join(" "),
    mayBePermanent instanceof RegExp ? "In some cases" : mayBePermanent ? "Yes" : "No",
  ]);
  return table(["Override", "What it does", "Can be permanent"], rows);
}
