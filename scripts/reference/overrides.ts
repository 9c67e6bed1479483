/** Writes the page that explains overrides. Its table comes from `lib/config/overrides.ts`. */

import { overrideKinds } from "../../lib/config/overrides.ts";
import { code, sentence, table } from "./markdown.ts";

/** Returns the page's Markdown blocks. */
export function documentOverrides(): string[] {
  return [introduction, expiry, expiryTable(), list, overrideTable(), nodeOverrides];
}

const introduction = `# Overrides

An *override* tells phoebe to continue despite one specific problem. If an error can be overridden,
its message shows the override to use.

For example, suppose that Plex does not start again after a node is upgraded, and that you want to
fix Plex later. The override \`deployment/media/plex=1\` lets the upgrade continue while one pod of
the Deployment \`plex\` in the namespace \`media\` is down. Any other problem still stops the run.

## Use an override for one run

Set the environment variable \`PHOEBE_ALLOW\`. Separate several overrides with commas:

\`\`\`sh
PHOEBE_ALLOW=check/image-drift/w2,deployment/media/plex=1 pulumi up
\`\`\`

## Make an override permanent

Some problems come up in every upgrade. For example, an app with a single pod may have a
PodDisruptionBudget that blocks every drain. To accept such a problem in every run, add the override
to the list \`phoebe:allow\` in your stack file, under \`config\`:

\`\`\`yaml
phoebe:allow:
  - pdb/home/plex
\`\`\`

Some overrides are too risky to be permanent, so phoebe accepts them only in \`PHOEBE_ALLOW\`. The
[list below](#all-overrides) shows which overrides can be permanent.

## Set a limit

Some overrides end in \`=\` and a number. That number is the override's *limit*.

For example, \`daemonset/apps/gpu-driver=2\` lets the run continue while up to two pods of that
DaemonSet are down. If a third pod goes down, the run stops again. If you leave out \`=2\`, the limit
is one pod.`;

const expiry = `## When an override expires

Most overrides stay in effect until you remove them.

The following overrides stop applying by themselves. Remove them anyway, because an override applies
again if the same situation returns. For example, \`downgrade/v1.14.8\` applies again after your next
upgrade to v1.14.8.`;

const list = "## All overrides";

const nodeOverrides = `## Overrides for one node

An override that starts with \`node/\` accepts the failure of one part of a node. For example,
\`node/w1/nvidia.com/gpu\` lets the run continue although w1 no longer has its GPU after a reboot.

You cannot make an override permanent for a disk, or for a part that the node needs in order to work,
such as the kubelet. Set such an override in \`PHOEBE_ALLOW\`.`;

function expiryTable(): string {
  const rows = overrideKinds.flatMap(({ form, ends }) =>
    ends ? [[code(form), sentence(ends)]] : [],
  );
  return table(["Override", "When it expires"], rows);
}

function overrideTable(): string {
  const rows = overrideKinds.map(({ form, example, allows, mayBePermanent }) => [
    code(form),
    `${sentence(allows)}${example === form ? "" : ` Example: ${code(example)}`}`,
    mayBePermanent instanceof RegExp ? "In some cases" : mayBePermanent ? "Yes" : "No",
  ]);
  return table(["Override", "What it does", "Can be permanent"], rows);
}
