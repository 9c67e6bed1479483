/**
 * `npm run generate:removed`: what each Kubernetes under lab/tools no longer accepts, though the one before it did.
 * It compiles them, which can take minutes. config/removed.json keeps what it has of older ones.
 */
import { execFileSync } from "node:child_process";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import removed from "../config/removed.json" with { type: "json" };

const root = join(import.meta.dirname, "..");
const versions = globSync(join(root, "lab/tools/kubernetes-*")).sort();
const accepted = versions.map(acceptedBy);
const sections = versions.slice(1).map((module, index) => {
  const [before = [], after = []] = accepted.slice(index);
  const gone = before.filter((name) => !after.includes(name));
  return [
    module.replace(/.*-/, ""),
    Object.fromEntries(gone.map((name) => [name, successor(name, after)])),
  ];
});
writeFileSync(
  join(root, "config/removed.json"),
  `${JSON.stringify({ ...removed, ...Object.fromEntries(sections) }, null, 2)}\n`,
);

/** Feature gates, flags and kinds, as config/removed.ts names them. */
function acceptedBy(module: string): string[] {
  const go = (...args: string[]) =>
    execFileSync("go", ["-C", module, ...args], {
      encoding: "utf8",
      env: { ...process.env, GOWORK: "off" },
      stdio: ["ignore", "pipe", "inherit"],
    });
  // With these flags Go finds what it compiled for the lab.
  const settings = go(
    "run",
    "-trimpath",
    "-buildvcs=false",
    join(root, "scripts/generate-removed.go"),
  )
    .trim()
    .split("\n");
  const source = go("list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes").trim();
  // The answer of an API server that has everything switched on. Kubernetes publishes it with its source.
  const discovery = JSON.parse(
    readFileSync(join(source, "api/discovery/aggregated_v2.json"), "utf8"),
  ) as Discovery;
  const kinds = discovery.items.flatMap(({ metadata, versions }) =>
    versions.flatMap(({ version, resources }) =>
      resources.map(({ responseKind }) => `${metadata.name}/${version} ${responseKind.kind}`),
    ),
  );
  return [...settings.sort(), ...new Set(kinds)];
}

interface Discovery {
  items: {
    metadata: { name: string };
    versions: { version: string; resources: { responseKind: { kind: string } }[] }[];
  }[];
}

/** The version of an API that has taken the place of one that is gone. */
function successor(name: string, after: readonly string[]): string | null {
  const withoutVersion = (one: string) => one.replace(/\/\w+ /, " ");
  return (
    after.find((other) => withoutVersion(other) === withoutVersion(name))?.split(" ")[0] ?? null
  );
}
