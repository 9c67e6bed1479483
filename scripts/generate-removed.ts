/**
 * `npm run generate:removed`: updates lib/config/machines/removed.json by comparing each Kubernetes version in
 * lab/tools with its predecessor, and lists the stable kinds for the rebuild check. Older entries
 * are kept. Compiling can take several minutes.
 */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execaSync } from "execa";
import existing from "../lib/config/machines/removed.json" with { type: "json" };
import existingKinds from "../lib/releases/rebuild/stable-kinds.json" with { type: "json" };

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

/** Lists the accepted feature gate values, flags, admission plugins and API versions. */
function listSettings(module: string): string[] {
  const program = join(root, "scripts/generate-removed.go");
  return runGo(module, "run", "-trimpath", "-buildvcs=false", program).split("\n").sort();
}

/** Reads a discovery document in Kubernetes's source. */
function readDiscovery(module: string, file: string) {
  const source = runGo(module, "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes");
  return JSON.parse(readFileSync(join(source, "api/discovery", file), "utf8"));
}

/** Lists every `<apiVersion> <kind>` outside the core group. */
function listApis(module: string): string[] {
  const discovery: Discovery = readDiscovery(module, "aggregated_v2.json");
  return discovery.items.flatMap(({ metadata, versions }) =>
    versions.flatMap(({ version, resources }) =>
      resources.map(({ responseKind }) => `${metadata.name}/${version} ${responseKind.kind}`),
    ),
  );
}

/** Lists every `<apiVersion>/<kind>` that is served by default: those that are not alpha or beta. */
function listStableKinds(module: string): string[] {
  const { resources }: { resources: { name: string; kind: string }[] } = readDiscovery(
    module,
    "api__v1.json",
  );
  const core = resources.filter(({ name }) => !name.includes("/")).map(({ kind }) => `v1/${kind}`);
  const others = listApis(module).filter((name) => /\/v\d+ /.test(name));
  return [...core, ...others.map((name) => name.replace(" ", "/"))].sort();
}

/** Returns the apiVersion that still serves a removed API's kind, if any. */
function findSuccessor(removed: string, accepted: readonly string[]): string | null {
  const withoutVersion = (name: string) => name.replace(/\/\w+ /, " ");
  const successor = accepted.find((name) => withoutVersion(name) === withoutVersion(removed));
  return successor?.split(" ")[0] ?? null;
}

const table: Record<string, object> = { ...existing };
const stableKinds: Record<string, string[]> = { ...existingKinds };
let previous: string[] | undefined;
for (const module of globSync(join(root, "lab/tools/kubernetes-*")).sort()) {
  const minor = module.replace(/.*-/, "");
  const accepted = [...listSettings(module), ...listApis(module)];
  if (previous) {
    const removed = previous.filter((name) => !accepted.includes(name));
    table[minor] = Object.fromEntries(removed.map((name) => [name, findSuccessor(name, accepted)]));
  }
  previous = accepted;
  const older = Object.entries(stableKinds).flatMap(([each, kinds]) => (each < minor ? kinds : []));
  stableKinds[minor] = listStableKinds(module).filter((kind) => !older.includes(kind));
}
writeFileSync(
  join(root, "lib/config/machines/removed.json"),
  `${JSON.stringify(table, null, 2)}\n`,
);
writeFileSync(
  join(root, "lib/releases/rebuild/stable-kinds.json"),
  `${JSON.stringify(stableKinds, null, 2)}\n`,
);
