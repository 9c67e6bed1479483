/**
 * Compares the table of settings with the JSON schema and the source of Talos's machinery module.
 * It needs Go, but no lab. The module is only downloaded, so its version can be ahead of the lab's.
 *
 * @see CONTRIBUTING.md#support-a-new-minor-version
 */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { ensureGo } from "../../lab/install-tools.ts";
import { resourceTypes, specSchemas } from "../../lib/clients/talos/resources.ts";
import { factAbout, factsBelow, isKnownKind } from "../../lib/machine-config/lookup.ts";
import { knownTalos, minorOf, truncateToMinor } from "../../lib/util/versions.ts";
import { project } from "../support/project.ts";

/** The newest minor version and its predecessor, each with its checksum as in a go.sum. */
const newest = { version: "v1.15.0", sum: "h1:G0wWIbjCZpC/LSpD2vuX+swNo9IVqcNFf0+SiifP0Fc=" };
const previous = { version: "v1.14.1", sum: "h1:dh2PkMNUkndQWSY+iUy9d9rGDKpAD9TuHylzVhY544Y=" };

/** Returns the folder of the module's package `config`. */
async function download({ version, sum }: typeof newest): Promise<string> {
  await ensureGo();
  const module = `github.com/siderolabs/talos/pkg/machinery@${version}`;
  // Outside a module, Go fetches none of the dependencies.
  const options = { cwd: project(), env: { GOWORK: "off" } };
  const { stdout } = await execa("go", ["mod", "download", "-json", module], options);
  const { Dir, Sum } = JSON.parse(stdout);
  expect(Sum, `the checksum of ${module}`).toBe(sum);
  return join(Dir, "config");
}

interface Schema {
  readonly $ref?: string;
  readonly items?: Schema;
  readonly enum?: readonly string[];
  readonly properties?: Readonly<Record<string, Schema>>;
}

/** Returns the kinds of a version's documents, and the dotted paths of all kinds and fields. */
function readSchema(folder: string) {
  const { $defs, oneOf }: { $defs: Record<string, Schema>; oneOf: Schema[] } = JSON.parse(
    readFileSync(join(folder, "schemas/config.schema.json"), "utf8"),
  );
  const resolve = (schema: Schema): Schema => {
    const inner = schema.items ?? $defs[schema.$ref?.split("/").at(-1) ?? ""];
    return inner ? resolve(inner) : schema;
  };
  const pathsIn = (schema: Schema, prefix: string): string[] =>
    Object.entries(resolve(schema).properties ?? {}).flatMap(([key, field]) => [
      prefix + key,
      ...pathsIn(field, `${prefix}${key}.`),
    ]);
  // The schema has this kind under another name than Talos accepts.
  const kindOf = (document: Schema) =>
    resolve(document).properties?.kind?.enum?.[0]?.replace(/^KubeSpanEndpoints$/, "$&Config");
  const kinds = oneOf.flatMap((document) => kindOf(document) ?? []);
  const fields = oneOf.flatMap((each) => pathsIn(each, kindOf(each)?.concat(".") ?? ""));
  return { kinds, paths: [...kinds, ...fields] };
}

test("the schema is at least as new as the newest known Talos", () => {
  expect(minorOf(newest.version)).toBeGreaterThanOrEqual(minorOf(knownTalos.newest));
});

test("each kind has a row", async () => {
  const { kinds } = readSchema(await download(newest));
  expect(kinds).toContain("KubeletConfig");
  expect(kinds.filter((kind) => !isKnownKind(kind))).toEqual([]);
});

test("exactly the new kinds and fields are marked as new", async () => {
  const { paths } = readSchema(await download(newest));
  const old = new Set(readSchema(await download(previous)).paths);
  const minor = truncateToMinor(newest.version);
  const isMarked = (path: string) => factAbout(path.split("."), "since") === minor;
  expect(paths.filter((path) => !old.has(path) && !isMarked(path))).toEqual([]);
  expect([...old].filter(isMarked)).toEqual([]);
});

test("each kind that Talos redacts has a secret field", async () => {
  const folder = await download(newest);
  const { kinds } = readSchema(folder);
  const redacted = globSync("types/**/*.go", { cwd: folder })
    .map((file) => readFileSync(join(folder, file), "utf8"))
    .filter((source) => /V1Alpha1\) Redact\(/.test(source))
    .map((source) => kinds.find((kind) => new RegExp(`= "${kind}"`).test(source)));
  expect(redacted).toContain("BGPInstanceConfig");
  expect(redacted.filter((kind) => !kind || factsBelow([kind], "secret").length === 0)).toEqual([]);
});

test("etcd's membership has the type, the fields and the phases that phoebe reads", async () => {
  const folder = join(await download(newest), "../resources/etcd");
  const read = (file: string) => readFileSync(join(folder, file), "utf8");
  const status = read("membership_status.go");
  expect(status).toContain(`"${resourceTypes.etcdmembershipstatuses[1]}"`);
  expect(status.match(/(?<=yaml:")\w+/g)).toEqual(
    Object.keys(specSchemas.etcdmembershipstatuses.shape),
  );
  expect(read("membership_phase.go").match(/(?<=^\tMembershipPhase.* \/\/ )\w+$/gm)).toEqual([
    "preparing",
    "joining",
    "learner",
    "member",
    "leaving",
    "left",
  ]);
});
