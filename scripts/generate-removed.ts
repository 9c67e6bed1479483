/**
 * `npm run generate:removed`: updates lib/config/machines/removed.json by comparing each Kubernetes version in
 * lab/tools with its predecessor. Older entries are kept. Compiling can take several minutes.
 */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execaSync } from "execa";
import existing from "../lib/config/machines/removed.json" with { type: "json" };

/** The fields of an APIGroupDiscoveryList that are used here. */
interface Discovery {
  items: {
    metadata: { name: string };
    versions: { version: string; resources: { responseKind: { kind: string } }[] }[];
  }[];
}

const root = join(import.meta.dirname, "..");

function runGo(module: string, ...args: string[]): string {
  return execaSync("go", args, { cwd: module, env: { GOWORK: "off" }, stderr: "inherit" }).stdout;
}

/** Lists the accepted feature gate values and flags. */
function listSettings(module: string): string[] {
  const program = join(root, "scripts/generate-removed.go");
  return runGo(module, "run", "-trimpath", "-buildvcs=false", program).split("\n").sort();
}

/** Lists every `<apiVersion> <kind>`, from the discovery document in Kubernetes's source. */
function listApis(module: string): string[] {
  const source = runGo(module, "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes");
  const file = join(source, "api/discovery/aggregated_v2.json");
  const discovery: Discovery = JSON.parse(readFileSync(file, "utf8"));
  return discovery.items.flatMap(({ metadata, versions }) =>
    versions.flatMap(({ version, resources }) =>
      resources.map(({ responseKind }) => `${metadata.name}/${version} ${responseKind.kind}`),
    ),
  );
}

/** Returns the apiVersion that still serves a removed API's kind, if any. */
function findSuccessor(removed: string, accepted: readonly string[]): string | null {
  const withoutVersion = (name: string) => name.replace(/\/\w+ /, " ");
  const successor = accepted.find((name) => withoutVersion(name) === withoutVersion(removed));
  return successor?.split(" ")[0] ?? null;
}

const table: Record<string, object> = { ...existing };
let previous: string[] | undefined;
for (const module of globSync(join(root, "lab/tools/kubernetes-*")).sort()) {
  const minor = module.replace(/.*-/, "");
  const accepted = [...listSettings(module), ...listApis(module)];
  if (previous) {
    const removed = previous.filter((name) => !accepted.includes(name));
    table[minor] = Object.fromEntries(removed.map((name) => [name, findSuccessor(name, accepted)]));
  }
  previous = accepted;
}
writeFileSync(
  join(root, "lib/config/machines/removed.json"),
  `${JSON.stringify(table, null, 2)}\n`,
);
