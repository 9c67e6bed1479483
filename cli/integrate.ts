/** `phoebe integrate`: writes the configuration of other tools. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";
import type { Document } from "yaml";
import { leaderOf, listLeaders } from "../lib/config/follows.ts";
import { clusterSchema } from "../lib/config/schema.ts";
import { readStackFile, stackFiles } from "../lib/config/settings.ts";
import { defaultVersions } from "../lib/setup/tool-releases.ts";
import { parseWith } from "../lib/util/config-error.ts";
import { UserError } from "../lib/util/errors.ts";
import { writeAtomically } from "../lib/util/files.ts";
import { locateInRepository } from "../lib/util/git.ts";
import { docLink, packageRoot, projectRoot } from "../lib/util/paths.ts";
import { readText } from "../lib/util/reader.ts";
import { newestKubernetesVersion, newestTalosVersion } from "./ci/command.ts";
import type { Integration } from "./integrations.ts";
import { print } from "./print.ts";
import {
  previewWorkflow,
  scheduleWorkflow,
  upgradeWorkflow,
  type WorkflowStack,
} from "./workflows.ts";

interface GeneratedFile {
  /** The file's absolute path. */
  readonly path: string;
  readonly text: string;
  /** What the user has to do for the file to take effect. */
  readonly nextStep?: string;
}

const generators: Record<Integration, () => GeneratedFile | GeneratedFile[]> = {
  github: generateWorkflows,
  renovate: generateRenovateRules,
  mise: generateMisePins,
};

/** Writes each tool's configuration, unless its file exists. */
export async function integrate(tools: readonly Integration[]): Promise<void> {
  if (stackFiles(projectRoot).size === 0)
    throw new UserError("Create a stack first, with phoebe init or phoebe import.");

  for (const { path, text, nextStep } of tools.flatMap((tool) => generators[tool]())) {
    if (existsSync(path)) {
      print(`Kept ${relative("", path)}. Move it away to generate it again.`);
      continue;
    }
    writeAtomically(path, text);
    print(`Wrote ${relative("", path)}${nextStep ? `. ${nextStep}` : ""}`);
  }
}

const readTemplate = (path: string) => readFileSync(join(packageRoot, path), "utf8");

/** Lists the project's stacks, each after the stack that it follows. */
function listStacksInOrder(): WorkflowStack[] {
  const schema = clusterSchema.pick({ follows: true, maintenance: true }).strip();
  const stacks = [...stackFiles(projectRoot)].map(([name, file]) => {
    // The name goes into the workflows' scripts.
    if (!/^[\w.-]+$/.test(name)) throw new UserError(`${file}: Pulumi accepts no such stack name.`);
    const { follows, maintenance } = parseWith(schema, readStackFile(projectRoot, file), file);
    return { name, follows: leaderOf(follows)?.stack, windows: maintenance?.windows ?? [] };
  });
  const depthOf = ({ follows }: WorkflowStack) => listLeaders(projectRoot, follows).length;
  return stacks.sort((a, b) => depthOf(a) - depthOf(b));
}

function generateWorkflows(): GeneratedFile[] {
  const { gitRoot, prefix } = locateInRepository(projectRoot);
  const name = ["phoebe", ...prefix.split("/").filter(Boolean)].join("-");
  const fileOf = (workflowName: string) => `.github/workflows/${workflowName}.yaml`;
  const toFile = (workflowName: string, workflow: Document): GeneratedFile => {
    workflow.set("name", workflowName);
    if (prefix && workflow.has("defaults"))
      workflow.setIn(["defaults", "run", "working-directory"], prefix);
    const text = workflow.toString({ lineWidth: 0 });
    return { path: join(gitRoot, fileOf(workflowName)), text };
  };

  const stacks = listStacksInOrder();
  const preview = previewWorkflow(readTemplate(fileOf("preview")), stacks);
  const upgrade = upgradeWorkflow(readTemplate(fileOf("upgrade")), stacks, `${name}-windows.yaml`);
  const schedule = scheduleWorkflow(stacks, `${name}-upgrade.yaml`);
  upgrade.setIn(["env", "PREVIEW_WORKFLOW"], `${name}.yaml`);
  if (prefix) {
    const paths = [`${prefix}**`];
    preview.set("on", preview.createNode({ pull_request: { paths: [...paths, fileOf(name)] } }));
    upgrade.setIn(["on", "push", "paths"], paths);
  }
  const nextStep = `It is off until you follow ${docLink("guides/ci.md#upgrade-on-merge")}`;
  return [
    toFile(name, preview),
    { ...toFile(`${name}-upgrade`, upgrade), nextStep },
    ...(schedule ? [toFile(`${name}-windows`, schedule)] : []),
  ];
}

/**
 * Generates the Renovate configuration. A repository that already uses Renovate gets a preset, so
 * that its own file stays unchanged.
 */
function generateRenovateRules(): GeneratedFile {
  const { gitRoot, prefix } = locateInRepository(projectRoot);
  const text = readTemplate("cli/renovate.json");

  const [existing] = globSync(["{.,.github,.gitlab}/renovate.json*", ".renovaterc*"], {
    cwd: gitRoot,
  });
  if (!existing || readText(gitRoot, existing) === text)
    return { path: join(gitRoot, existing ?? "renovate.json"), text };
  const preset = `local>OWNER/REPOSITORY${prefix ? `//${prefix}` : ":"}renovate-preset`;
  const nextStep = `Add "${preset}" to "extends" in ${existing}.`;
  return { path: join(projectRoot, "renovate-preset.json"), text, nextStep };
}

function generateMisePins(): GeneratedFile {
  const versions = {
    node: process.version,
    pulumi: defaultVersions.pulumi,
    talosctl: newestTalosVersion(projectRoot),
    kubectl: newestKubernetesVersion(),
    helm: defaultVersions.helm,
  };
  const pins = Object.entries(versions).map(([tool, version]) => `${tool} = "${version.slice(1)}"`);
  const lines = ["[tools]", ...pins, "", "[env]", '_.path = ["./node_modules/.bin"]', ""];
  const nextStep = "Run mise trust and mise install.";
  return { path: join(projectRoot, "mise.toml"), text: lines.join("\n"), nextStep };
}
