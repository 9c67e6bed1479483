/**
 * `phoebe integrate`. The templates are the workflow and Renovate rules of phoebe's repository.
 * There is then only one copy to test.
 */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { parseDocument } from "yaml";
import { helmCli, kubernetesVersions, pulumi, talosctl } from "../lab/tools.ts";
import { readStackFile, stackFiles } from "../lib/config/settings.ts";
import { UserError } from "../lib/util/errors.ts";
import { writeAtomically } from "../lib/util/files.ts";
import { locateInRepository } from "../lib/util/git.ts";
import { packageRoot, projectRoot } from "../lib/util/paths.ts";
import { readText } from "../lib/util/reader.ts";
import { sortVersions, versionPattern } from "../lib/util/versions.ts";
import { newestTalosVersion } from "./ci/command.ts";
import type { StackOptions } from "./command.ts";
import type { Integration } from "./integrations.ts";

interface GeneratedFile {
  /** The file's absolute path. */
  readonly path: string;
  readonly text: string;
  /** What the user has to do for the file to take effect. */
  readonly nextStep?: string;
}

const generators: Record<Integration, (stack: string) => GeneratedFile> = {
  github: generateWorkflow,
  renovate: generateRenovateRules,
  mise: generateMisePins,
};

/** Writes each tool's configuration, unless its file exists. */
export async function integrate(
  tools: readonly Integration[],
  options: StackOptions,
): Promise<void> {
  const stack = options.stack ?? [...stackFiles(projectRoot).keys()][0];
  if (!stack) throw new UserError("Create a stack first, with phoebe init or phoebe import.");
  // Read the stack file only to check that the stack exists.
  readStackFile(projectRoot, `Pulumi.${stack}.yaml`);

  for (const { path, text, nextStep } of tools.map((tool) => generators[tool](stack))) {
    if (existsSync(path)) {
      console.log(`Kept ${relative("", path)}. Move it away to generate it again.`);
      continue;
    }
    writeAtomically(path, text);
    console.log(`Wrote ${relative("", path)}${nextStep ? `. ${nextStep}` : ""}`);
  }
}

const readTemplate = (path: string) => readFileSync(join(packageRoot, path), "utf8");

function generateWorkflow(stack: string): GeneratedFile {
  const { gitRoot, prefix } = locateInRepository(projectRoot);
  const name = ["phoebe", ...prefix.split("/").filter(Boolean)].join("-");
  const file = `.github/workflows/${name}.yaml`;

  const workflow = parseDocument(readTemplate(".github/workflows/preview.yaml"));
  workflow.set("name", name);
  workflow.setIn(["env", "STACK"], stack);
  if (prefix) {
    workflow.set("on", workflow.createNode({ pull_request: { paths: [`${prefix}**`, file] } }));
    workflow.setIn(["defaults", "run", "working-directory"], prefix);
  }
  return { path: join(gitRoot, file), text: workflow.toString({ lineWidth: 0 }) };
}

/**
 * Generates the Renovate configuration. A repository that already uses Renovate gets a preset, so
 * that its own file stays unchanged.
 */
function generateRenovateRules(): GeneratedFile {
  const { gitRoot, prefix } = locateInRepository(projectRoot);
  const template = JSON.parse(readTemplate(".github/renovate.json"));
  // Rules that start with "Lab:" update phoebe's own test tools.
  const isForUsers = (rule: { description: string }) => !rule.description.startsWith("Lab:");
  const rules = {
    $schema: template.$schema,
    customManagers: template.customManagers.filter(isForUsers),
    packageRules: template.packageRules.filter(isForUsers),
  };
  const text = `${JSON.stringify(rules, undefined, 2)}\n`;

  const [existing] = globSync(["{.,.github,.gitlab}/renovate.json*", ".renovaterc*"], {
    cwd: gitRoot,
  });
  if (!existing || readText(gitRoot, existing) === text)
    return { path: join(gitRoot, existing ?? "renovate.json"), text };
  const preset = `local>OWNER/REPOSITORY${prefix ? `//${prefix}` : ":"}renovate-preset`;
  const nextStep = `Add "${preset}" to "extends" in ${existing}.`;
  return { path: join(projectRoot, "renovate-preset.json"), text, nextStep };
}

/** kubectl works with Kubernetes of its own minor version, and of the two next to it. */
function newestKubernetesVersion(): string {
  const declared = [...stackFiles(projectRoot).values()]
    .map((file) => String(readStackFile(projectRoot, file).kubernetesVersion))
    .filter((version) => versionPattern.test(version));
  return sortVersions(declared.length > 0 ? declared : kubernetesVersions()).at(-1) as string;
}

function generateMisePins(): GeneratedFile {
  const versions = {
    node: process.version,
    pulumi: pulumi().version,
    talosctl: talosctl(newestTalosVersion(projectRoot)).version,
    kubectl: newestKubernetesVersion(),
    helm: helmCli(4).version,
  };
  const pins = Object.entries(versions).map(([tool, version]) => `${tool} = "${version.slice(1)}"`);
  const lines = ["[tools]", ...pins, "", "[env]", '_.path = ["./node_modules/.bin"]', ""];
  const nextStep = "Run mise trust and mise install.";
  return { path: join(projectRoot, "mise.toml"), text: lines.join("\n"), nextStep };
}
