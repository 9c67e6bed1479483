/** Writes the page that lists the named checks. Its tables come from `lib/config/checks.ts`. */

import { type Check, checksByTopic } from "../../lib/config/checks.ts";
import { overrideFormOf } from "../../lib/config/overrides.ts";
import { code, sentence, table } from "./markdown.ts";

/** Returns the page's Markdown blocks. */
export function documentRefusals(): string[] {
  const topics = Object.entries<Record<string, Check>>(checksByTopic).flatMap(([topic, checks]) => [
    `## ${topic}`,
    table(["Check", "Protects against", "`check/` override"], Object.entries(checks).map(rowOf)),
  ]);
  return [introduction, ...topics];
}

const introduction = `# Named checks

When a plan is refused or a node is blocked, the message has the name of a check, such as
\`[firewall]\`. This page lists those checks. The checks during and after a change are in
[What phoebe checks](checks.md).

Some checks can be wrong about your cluster, and some only ask for your consent. Their messages end
with an [override](overrides.md) that you can copy. It applies to that check only, and only to the
node, port, volume or object in it. The checks during and after the change still apply. Remove an
override when its problem is gone, because it would also accept a later mistake of the same kind.

An override *for one run* is accepted only in \`PHOEBE_ALLOW\`. The others can also be permanent, in
\`phoebe:allow\`. An \`<object>\` is \`<kind>/<namespace>/<name>\`, or \`<kind>/<name>\` if it has no
namespace.`;

function rowOf([name, { against, override }]: [string, Check]): string[] {
  const scope = override?.scope === "run" ? ", for one run" : "";
  return [code(name), sentence(against), override ? code(overrideFormOf(name)) + scope : "None"];
}
