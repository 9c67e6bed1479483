/** Shared by the unit and integration tests named committed-links.test.ts. */

import { mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { git, project } from "../support/project.ts";

const oldPreview = "aaaaaaaaaaaa-7-1.json";

/**
 * Commits a link to an entry of a new folder outside the repository.
 *
 * @returns That folder, and a function that reads all of its content.
 */
export function commitLink(root: string, link: string, target: string) {
  const outside = project({
    file: "mine\n",
    empty: "",
    "folder/machines/file": "",
    [`folder/${oldPreview}`]: "",
  });
  mkdirSync(dirname(join(root, link)), { recursive: true });
  rmSync(join(root, link), { force: true });
  symlinkSync(join(outside, target), join(root, link));
  git(root, "init");
  git(root, "add", "--force", link);
  const read = () =>
    readdirSync(outside, { recursive: true, withFileTypes: true }).map((entry) => {
      const path = join(entry.parentPath, entry.name);
      return [path, entry.isFile() && readFileSync(path, "utf8")];
    });
  return { outside, read };
}
