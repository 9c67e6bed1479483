import { basename, dirname } from "node:path";
import { checkTools } from "../lib/config/check-tools.ts";
import type { DeclaredNode, Stack } from "../lib/config/load.ts";
import { isoUrl, pxeUrl } from "../lib/config/machines/boot-images.ts";
import { schematicItemsOf } from "../lib/config/machines/schematic-contents.ts";
import type { StackRef } from "../lib/config/resolve-settings.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { writeFiles } from "../lib/util/files.ts";
import { redact } from "../lib/util/redact.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { printToStderr } from "./print.ts";
import { namedOrAllStacks } from "./select-stack.ts";
import { readStackOffline } from "./stack.ts";

interface RenderOptions extends StackOptions {
  readonly out?: string;
  readonly diff?: string;
  readonly saveDiff?: string;
}

interface RenderedConfig {
  /** `<stack>/<hostname>.yaml` */
  readonly path: string;
  /** YAML comments with the URLs of the node's boot images. */
  readonly header: string;
  readonly text: string;
}

/** `phoebe render`: prints, writes or compares the machine configs, without their secrets. */
export async function render(options: RenderOptions): Promise<number> {
  try {
    await renderStacks(options);
    return exitCodes.success;
  } catch (error) {
    if (!(error instanceof UncheckedError)) throw error;
    printToStderr(`The machine configs were not rendered.\n${error.message}`);
    return exitCodes.unknown;
  }
}

async function renderStacks({ stack, out, diff, saveDiff }: RenderOptions): Promise<void> {
  if (saveDiff && !diff) throw new UserError("--save-diff needs --diff <commit>.");
  const refs = namedOrAllStacks(stack);
  await checkTools(diff ? ["talosctl", "git"] : ["talosctl"]);
  const configs: RenderedConfig[] = [];
  for (const ref of refs) configs.push(...(await renderStack(ref)));

  if (diff) {
    const { diffAgainst } = await import("./render-diff.ts");
    const { patch, nodes } = await diffAgainst(diff, stack, (folder) =>
      writeConfigs(folder, configs),
    );
    if (saveDiff) writeFiles(dirname(saveDiff), [[basename(saveDiff), JSON.stringify(nodes)]]);
    console.log(patch || `No machine config differs from ${diff}.`);
  } else if (out) {
    writeConfigs(out, configs);
  } else {
    for (const { path, header, text } of configs) console.log(`# ${path}\n${header}\n${text}`);
  }
}

async function renderStack(ref: StackRef): Promise<RenderedConfig[]> {
  const { stack, warning } = await readStackOffline(ref);
  if (warning) printToStderr(`Warning: ${ref.file}: ${warning}`);
  return stack.nodes.map((node) => ({
    path: `${ref.name}/${node.hostname}.yaml`,
    header: formatBootImages(stack, node),
    text: formatSchematic(node) + (stack.configs.get(node.hostname) ?? ""),
  }));
}

/** Lists a node's schematic as YAML comments, because its machine config has only the ID. */
const formatSchematic = ({ schematic }: DeclaredNode) =>
  schematicItemsOf(schematic.text)
    .map(({ kind, name }) => `# Schematic: ${kind} ${name}\n`)
    .join("");

function formatBootImages(stack: Stack, node: DeclaredNode): string {
  const images = { ...stack, ...node };
  const { imageFactoryUrl, platform, schematic } = images;
  // Each cloud has its own disk image format.
  if (platform !== "metal" && platform !== "nocloud")
    return `# Image: ${platform}, with schematic ${schematic.id}, from ${imageFactoryUrl}`;
  return `# ISO: ${isoUrl(images)}\n# PXE: ${pxeUrl(images)}`;
}

function writeConfigs(folder: string, configs: readonly RenderedConfig[]): void {
  writeFiles(
    folder,
    configs.map(({ path, text }) => [path, redact(text)]),
  );
}
