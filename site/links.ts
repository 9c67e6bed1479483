/** Checks the built site's links. VitePress's own check covers neither anchors nor the sidebar. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";

const origin = "https://site.invalid";

/**
 * Returns the links and images that point to a missing file or anchor. External URLs are skipped.
 *
 * @param base - The path at which the folder `dist` is served, such as `/phoebe/`.
 */
export function findDeadLinks(dist: string, base: string): { page: string; link: string }[] {
  function isDead(url: URL): boolean {
    if (url.origin !== origin) return false;
    if (!url.pathname.startsWith(base)) return true;

    const path = url.pathname.replace(/\/$/, "/index.html").slice(base.length);
    const file = join(dist, decodeURIComponent(path));
    if (!existsSync(file)) return true;

    const anchor = decodeURIComponent(url.hash.slice(1));
    return anchor !== "" && !readFileSync(file, "utf8").includes(` id="${anchor}"`);
  }

  return globSync("**/*.html", { cwd: dist }).flatMap((page) =>
    [...readFileSync(join(dist, page), "utf8").matchAll(/<[^<>]+ (?:href|src)="([^"]+)"/g)]
      .map(([, link = ""]) => ({ page, link }))
      .filter(({ link }) => isDead(new URL(link, origin + base + page))),
  );
}
