import { globSync, readFileSync } from "node:fs";
import { expect, test } from "vitest";

test("each page that offers talosctl rollback says what it risks for etcd", () => {
  const pages = globSync(["README.md", "docs/**/*.md"]).filter((page) =>
    readFileSync(page, "utf8").includes("talosctl rollback"),
  );
  expect(pages).not.toEqual([]);
  for (const page of pages)
    expect(readFileSync(page, "utf8"), page).toMatch(/control plane.*talosctl rollback.*etcd/);
});
