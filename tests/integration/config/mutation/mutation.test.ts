/**
 * Edits a valid repository at random. Reading it must give a result or a UserError, which is
 * printed without a stack trace. `npm run test:extended` tries more edits. To try others:
 *
 *     MUTATION_SEED=7 MUTATION_COUNT=5000 npx --offline vitest run tests/integration/config/mutation
 */
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";
import { readStack } from "../../../../lib/config/load.ts";
import { resolveSettings } from "../../../../lib/config/resolve-settings.ts";
import { fluxApps } from "../../../../lib/setup/new-apps.ts";
import { UserError } from "../../../../lib/util/errors.ts";
import { writeFiles } from "../../../../lib/util/files.ts";
import { git, project } from "../../../support/project.ts";
import { appFiles, machineFiles } from "./files.ts";
import { mutate, mutationsOf } from "./mutate.ts";

const { MUTATION_SEED = "1", MUTATION_COUNT } = process.env;
const share = process.env.npm_lifecycle_event === "test:extended" ? 1 : 0.3;
const original: Record<string, string> = { ...machineFiles, ...appFiles };

async function load(root: string) {
  const file = "Pulumi.home.yaml";
  const { settings } = await resolveSettings({ name: "home", file }, root);
  return readStack(root, file, settings);
}

/** Creates the repository. Its Pulumi has no backend. */
function createRepository(): string {
  const repository = project({ ...original, "apps/kube-system/cilium/release.yaml": undefined });
  git(repository, "init", "--quiet");
  vi.stubEnv("XDG_CACHE_HOME", join(repository, ".cache"));
  writeScript(join(repository, "bin/pulumi"), ["exit 1"]);
  vi.stubEnv("PATH", `${join(repository, "bin")}:${process.env.PATH}`);
  onTestFinished(() => void vi.unstubAllEnvs());
  return repository;
}

test.each([
  ["a target that is no regular expression", "cluster/apps.yaml", "name: greeter", 'name: "*"'],
  [
    "a variable named like an inherited property",
    "apps/tools/greeter/values.yaml",
    "DOMAIN",
    "valueOf",
  ],
  ["a URL without a valid host", "talos/Pulumi.home.yaml", "factory.example", "["],
])("%s gives no stack trace", async (_, file, from, to) => {
  const repository = createRepository();
  expect(original[file]).toContain(from);
  writeFiles(repository, [[file, original[file]?.replace(from, to) ?? ""]]);
  await load(join(repository, "talos")).catch((error) => expect(error).toBeInstanceOf(UserError));
});

// Most edits of a patch run talosctl several times, so there are fewer of them.
test.each([
  ["the stack file, patches and schematic", machineFiles, 60, load],
  ["releases, manifests and Flux's files", appFiles, 200, load],
  ["the Flux repository that is imported", appFiles, 100, (root: string) => fluxApps(root, "home")],
])("no edit of %s gives a stack trace", { timeout: 0 }, async (_, files, count, read) => {
  const repository = createRepository();
  const root = join(repository, "talos");
  // If the original were refused, the edits would reach little.
  expect((await load(root)).releases).toHaveLength(3);
  expect(fluxApps(root, "home").summary).toContainEqual(expect.stringContaining("2 of 2"));

  const edits = fc.array(mutationsOf(files), { minLength: 1, maxLength: 2 });
  const property = fc.asyncProperty(edits, async (mutations) => {
    const edited = new Map<string, string>();
    for (const each of mutations)
      edited.set(each.file, mutate(edited.get(each.file) ?? original[each.file] ?? "", each));
    writeFiles(repository, edited);
    try {
      await read(root);
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
    } finally {
      writeFiles(
        repository,
        Object.entries(original).filter(([file]) => edited.has(file)),
      );
    }
  });
  await fc.assert(property, {
    seed: Number(MUTATION_SEED),
    numRuns: Number(MUTATION_COUNT ?? Math.round(count * share)),
    plugins: [fc.unbiased()],
  });
});
