/** Reads Image Factory schematics, and computes their IDs and image names offline. */

import { z } from "zod";
import { ConfigError, ErrorCollector, parseWith } from "../../util/config-error.ts";
import { readOptionalText } from "../../util/reader.ts";
import { sha256 } from "../../util/strings.ts";
import { isMapping } from "../../util/values.ts";
import { parseYaml } from "../../util/yaml.ts";
import { findAmbiguous } from "../../util/yaml-dialect.ts";
import { scalarsIn } from "../../util/yaml-scalars.ts";
import type { Cluster, Node } from "../schema.ts";
import { isEncrypted, locationOf } from "../secrets/references.ts";
import { encodeLikeGo, withGoMaps } from "./go-yaml.ts";

/** @see https://github.com/siderolabs/image-factory/blob/main/pkg/schematic/schematic.go */
const schematicSchema = z.strictObject({
  owner: z
    .never({ error: "is for an Image Factory with a login, which phoebe does not support" })
    .optional(),
  overlay: z
    .strictObject({
      image: z.string().min(1),
      name: z.string().min(1),
      options: z.record(z.string(), z.unknown()).nullish(),
    })
    .nullish(),
  customization: z
    .strictObject({
      embeddedMachineConfiguration: z.string().nullish(),
      extraKernelArgs: z
        .array(z.string({ error: "expected a string; quote values that look like numbers" }).min(1))
        .nullish(),
      meta: z.array(z.strictObject({ key: z.int().min(0).max(255), value: z.string() })).nullish(),
      systemExtensions: z
        .strictObject({ officialExtensions: z.array(z.string()).nullish() })
        .nullish(),
      bootloader: z.enum(["auto", "dual-boot", "grub", "sd-boot"]).nullish(),
      secureboot: z
        .strictObject({
          enrollKeys: z.enum(["off", "manual", "if-safe", "force"]).nullish(),
          includeWellKnownCertificates: z.boolean().nullish(),
        })
        .nullish(),
      diskImage: z.strictObject({ sectorSize: z.literal([512, 4096]).nullish() }).nullish(),
    })
    .nullish(),
});

/** The customizations of a Talos image. */
export interface DeclaredSchematic {
  /** Image Factory's ID: the SHA-256 digest of `text`. */
  readonly id: string;
  /** The YAML in Image Factory's canonical encoding. */
  readonly text: string;
  readonly file: string;
  readonly extensions: readonly string[];
}

/**
 * Whether a schematic has an overlay, which makes an image for a single-board computer. Every board
 * that Image Factory offers is arm64.
 *
 * @see https://github.com/siderolabs/overlays/blob/main/internal/overlays/overlays.yaml
 */
export const hasOverlay = ({ text }: Pick<DeclaredSchematic, "text">) => /^overlay:/m.test(text);

/** Returns a node's CPU architecture: the declared one, or else the one that its schematic implies. */
export const archOf = (
  node: Pick<Node, "arch"> & { readonly schematic: Pick<DeclaredSchematic, "text"> },
) => node.arch ?? (hasOverlay(node.schematic) ? "arm64" : "amd64");

/**
 * Reads the schematic of each node, by hostname.
 *
 * @throws {UserError} If a schematic is invalid, or contradicts its node's `arch`.
 */
export function readSchematics(
  root: string,
  { nodes, schematic }: Cluster,
): Map<string, DeclaredSchematic> {
  const errors = new ErrorCollector();
  const files = [...new Set(nodes.map((node) => node.schematic ?? schematic))];
  const byFile = new Map(
    files.map((file) => [file, errors.collect(() => readSchematic(root, file))]),
  );
  errors.throwIfAny();
  const schematicOf = (node: Node) => byFile.get(node.schematic ?? schematic) as DeclaredSchematic;

  const problems = nodes.flatMap((node, index) => {
    if (node.arch !== "amd64" || !hasOverlay(schematicOf(node))) return [];
    const detail =
      `${schematicOf(node).file} has an overlay, which is for an arm64 board. Remove arch, ` +
      `or give ${node.hostname} a schematic without an overlay`;
    return [{ path: `nodes[${index}].arch`, value: node.arch, detail }];
  });
  if (problems.length > 0) throw new ConfigError("configuration", problems);
  return new Map(nodes.map((node) => [node.hostname, schematicOf(node)]));
}

function readSchematic(root: string, file: string | undefined): DeclaredSchematic {
  if (file === undefined) return parseSchematic("default", "");
  const text = readOptionalText(root, file);
  if (text !== undefined) {
    const schematic = parseSchematic(file, text);
    assertNoReferences(file, text);
    assertNoRepeatedExtension(schematic);
    return schematic;
  }
  const detail = "there is no such file";
  throw new ConfigError("configuration", [{ path: "schematic", value: file, detail }]);
}

function assertNoReferences(file: string, text: string): void {
  const detail =
    "secrets are not filled in here, because Image Factory publishes schematics. " +
    "Move the setting to a patch";
  const problems = scalarsIn(text)
    .filter(({ value }) => value.includes("op://") || isEncrypted(value))
    .map((scalar) => ({ path: locationOf(file, scalar), detail }));
  if (problems.length > 0) throw new ConfigError(file, problems);
}

/** A node may still run such a schematic, so only a declared one is checked. */
function assertNoRepeatedExtension({ file, extensions }: DeclaredSchematic): void {
  const problems = extensions.flatMap((name, index) => {
    if (extensions.indexOf(name) === index) return [];
    const path = `customization.systemExtensions.officialExtensions[${index}]`;
    const detail = "is already listed, and Image Factory refuses a repeated extension. Remove it";
    return [{ path, value: name, detail }];
  });
  if (problems.length > 0) throw new ConfigError(file, problems);
}

/**
 * Whether a text is a valid schematic with this ID. Image Factory before 1.9 encoded some values
 * differently. The schematics that it stored then keep their IDs, which are digests of those texts.
 */
export function isSchematicWithId(text: string, id: string): boolean {
  try {
    return [parseSchematic("a schematic", text).id, sha256(text)].includes(id);
  } catch {
    // A node can report any text.
    return false;
  }
}

/** Reads a schematic, and computes its ID as Image Factory does. */
export function parseSchematic(file: string, text: string): DeclaredSchematic {
  const content = parseYaml(file, text, { marksAmbiguous: true }) ?? {};
  const ambiguous = findAmbiguous(content, "Image Factory");
  if (ambiguous.length > 0) throw new ConfigError(file, ambiguous);
  const { overlay, customization } = parseWith(schematicSchema, content, file);
  const { extraKernelArgs, meta, systemExtensions, bootloader, secureboot, diskImage } =
    customization ?? {};
  // Image Factory encodes keys in this order, and omits empty and default values.
  const canonical = withoutEmpty({
    overlay: overlay && { image: overlay.image, name: overlay.name, options: overlay.options },
    customization: {
      embeddedMachineConfiguration: customization?.embeddedMachineConfiguration || undefined,
      extraKernelArgs,
      meta: meta?.map(({ key, value }) => ({ key, value })),
      systemExtensions,
      bootloader: bootloader === "auto" ? undefined : bootloader,
      secureboot: secureboot && {
        enrollKeys: secureboot.enrollKeys,
        includeWellKnownCertificates: secureboot.includeWellKnownCertificates || undefined,
      },
      diskImage,
    },
  });
  // The overlay's own keys happen to be in alphabetical order too.
  if (canonical.overlay) canonical.overlay = withGoMaps(canonical.overlay);
  const encoded = encodeLikeGo({ ...canonical, customization: canonical.customization ?? {} });
  return {
    id: sha256(encoded),
    text: encoded,
    file,
    extensions: systemExtensions?.officialExtensions ?? [],
  };
}

function withoutEmpty(value: object): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, member]) => {
      const kept = isMapping(member) ? withoutEmpty(member) : member;
      const isEmpty =
        kept === undefined ||
        kept === null ||
        (typeof kept === "object" && Object.keys(kept).length === 0);
      return isEmpty ? [] : [[key, kept]];
    }),
  );
}

type ImageVariant = Pick<Cluster, "imageFactoryUrl" | "talosVersion" | "secureBoot" | "platform">;

/** Returns the image that a node pulls to install or upgrade Talos. */
export function installerImage(
  { imageFactoryUrl, talosVersion, secureBoot, platform }: ImageVariant,
  { id }: Pick<DeclaredSchematic, "id">,
): string {
  const repository = `${platform}-installer${secureBoot ? "-secureboot" : ""}`;
  return `${new URL(imageFactoryUrl).host}/${repository}/${id}:${talosVersion}`;
}
