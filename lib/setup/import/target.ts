/**
 * Decides whether an import may write to a stack. It never overwrites another cluster's, such as an
 * example.
 */
import { join, normalize } from "node:path";
import { secretsSourceOf } from "../../config/schema.ts";
import { openSecrets } from "../../config/secrets/bundle.ts";
import { readStackFile, stackFiles } from "../../config/settings.ts";
import { UserError } from "../../util/errors.ts";
import { readOptionalText, readText } from "../../util/reader.ts";
import { sha256 } from "../../util/strings.ts";
import { isMapping, stringsIn, valueAt } from "../../util/values.ts";
import { parseYaml } from "../../util/yaml.ts";

/** What an import finds under the stack's name. */
export type Target = "new" | "same-cluster";

/** Records which cluster a stack was imported from, for clones that cannot open its secrets. */
export const identityFile = "cluster-id.sha256";

/**
 * Returns whether the stack is new or already describes this cluster, based on the cluster's ID.
 *
 * @throws {UserError} The stack belongs to another cluster, or its cluster is unknown.
 */
export async function inspectTarget(
  root: string,
  name: string,
  clusterId: string,
): Promise<Target> {
  assertFolderUnshared(root, name);
  const file = `Pulumi.${name}.yaml`;
  const content = parseYaml(file, readOptionalText(root, file) ?? "");
  const config = valueAt(content, "config");
  // `pulumi stack init` writes a stack file that declares no cluster.
  if (!isMapping(config) || !Object.keys(config).some((key) => key.startsWith("phoebe:")))
    return "new";

  if ((await readIdentity(root, name)) === sha256(clusterId)) return "same-cluster";
  throw new UserError(
    `${file} is the stack of another cluster. Choose another name: --stack <name>`,
  );
}

/** Checks that no other stack uses files in `stacks/<name>/`, which the import rewrites. */
function assertFolderUnshared(root: string, name: string): void {
  const folder = `stacks/${name}/`;
  for (const [other, file] of stackFiles(root)) {
    const values = other === name ? [] : stringsIn(parseYaml(file, readText(root, file)));
    if (values.some((value) => `${normalize(value)}/`.startsWith(folder)))
      throw new UserError(`${file} uses files in ${folder}. Choose another name: --stack <name>`);
  }
}

async function readIdentity(root: string, name: string): Promise<string> {
  const file = `Pulumi.${name}.yaml`;
  try {
    const { bundle } = await openSecrets(root, secretsSourceOf(readStackFile(root, file)), []);
    return sha256(bundle.cluster.id);
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const record = readOptionalText(root, join("stacks", name, identityFile));
    if (record !== undefined) return record.trim();
    throw new UserError(
      `Cannot tell whether ${file} is the stack of this cluster, because its secrets cannot be ` +
        `read. Fix that, or choose another name: --stack <name>\n${error.message}`,
    );
  }
}
