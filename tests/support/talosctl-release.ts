/** A release of the next Talos minor version, on a download server on loopback. */
import { globSync, symlinkSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import semver from "semver";
import { programOf, simulatedTalos, talosctl, toolCache } from "../../lab/tools.ts";
import { arch } from "../../lib/setup/tool-releases.ts";
import { sha256 } from "../../lib/util/strings.ts";
import { project } from "./project.ts";
import { listen } from "./proxies.ts";

/** The first Talos release for which the lab has no talosctl of its own. */
export const nextTalos = `v${semver.inc(`${simulatedTalos}.0`, "minor")}`;

/**
 * Publishes a talosctl for {@link nextTalos} and nothing else, until the test ends. It is the pinned
 * one under another version, so it knows no further config documents.
 *
 * @returns The variables that make a lab download it. They name a cache of their own, which links
 *   to the other tools, so that no other lab takes this talosctl for the real release.
 */
export async function publishNextTalosctl() {
  const executable = `#!/bin/sh
[ "$1" = version ] && [ "$2" = --client ] && exec echo "Tag: ${nextTalos}"
exec '${programOf(talosctl())}' "$@"
`;
  const release = `/github.com/siderolabs/talos/releases/download/${nextTalos}`;
  const files = new Map([
    [`${release}/talosctl-linux-${arch}`, executable],
    [`${release}/sha256sum.txt`, `${sha256(executable)}  talosctl-linux-${arch}\n`],
  ]);
  const server = createServer(({ url = "" }, response) =>
    response.writeHead(files.has(url) ? 200 : 404).end(files.get(url)),
  );

  const cache = project();
  for (const name of globSync("*", { cwd: toolCache }))
    if (name !== `talosctl-${nextTalos}`) symlinkSync(join(toolCache, name), join(cache, name));
  return { LAB_TOOLS: cache, LAB_PUBLISHERS: `http://127.0.0.1:${await listen(server)}` };
}
