import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { findDeadLinks } from "../../../site/links.ts";

/** Checks a site at /phoebe/ whose only page has the heading `go-back` and one link. */
function checkSiteWith(link: string) {
  const dist = mkdtempSync(join(tmpdir(), "phoebe-site-"));
  onTestFinished(() => rmSync(dist, { recursive: true }));
  writeFileSync(join(dist, "index.html"), `<h2 id="go-back"></h2><a href="${link}"></a>`);
  return findDeadLinks(dist, "/phoebe/");
}

test.each(["#go-back", "/phoebe/", "./index.html#go-back", "https://example.org/a"])(
  "the site's build accepts the link %s",
  (link) => {
    expect(checkSiteWith(link)).toEqual([]);
  },
);

test.each(["#go", "./missing.html", "/index.html"])(
  "the site's build reports the dead link %s",
  (link) => {
    expect(checkSiteWith(link)).toEqual([{ page: "index.html", link }]);
  },
);
