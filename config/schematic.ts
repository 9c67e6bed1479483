import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Document, parse, visit } from "yaml";
import { z } from "zod";
import { get, writeWhole } from "./charts.ts";
import { ConfigError, didYouMean, Errors, parseWith } from "./errors.ts";
import type { Cluster } from "./schema.ts";
import { parseYaml } from "./yaml.ts";

/** What Image Factory builds images from: docs.siderolabs.com, Image Factory. */
const schematicSchema = z.strictObject({
  overlay: z
    .strictObject({
      image: z.string().min(1),
      name: z.string().min(1),
      options: z.record(z.string(), z.unknown()).nullish(),
    })
    .nullish(),
  customization: z
    .strictObject({
      extraKernelArgs: z
        .array(z.string({ error: "expected a text; quote what looks like a number" }).min(1))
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

export interface Schematic {
  /** The ID under which Image Factory keeps it: the hash of its text. */
  readonly id: string;
  /** As Image Factory writes it. */
  readonly text: string;
  readonly file: string;
  readonly extensions: readonly string[];
}

/** Reads the schematic of each node, by hostname. */
export function readSchematics(
  root: string,
  { nodes, schematic }: Cluster,
): Map<string, Schematic> {
  const errors = new Errors();
  const read = new Map<string | undefined, Schematic | undefined>();
  for (const file of nodes.map((node) => node.schematic ?? schematic)) {
    if (read.has(file)) continue;
    read.set(
      file,
      errors.read(() => {
        if (file === undefined) return parseSchematic("default", "");
        if (!existsSync(join(root, file)))
          throw new ConfigError("configuration", [
            { path: "schematic", value: file, repair: "there is no such file" },
          ]);
        return parseSchematic(file, readFileSync(join(root, file), "utf8"));
      }),
    );
  }
  errors.throwIfAny();
  return new Map(
    nodes.map((node) => [node.hostname, read.get(node.schematic ?? schematic) as Schematic]),
  );
}

/** Reads a schematic, and computes its ID as Image Factory does. */
export function parseSchematic(file: string, text: string): Schematic {
  const { overlay, customization } = parseWith(schematicSchema, parseYaml(file, text) ?? {}, file);
  const { extraKernelArgs, meta, systemExtensions, bootloader, secureboot, diskImage } =
    customization ?? {};
  // The factory's order; it leaves out what is empty or its default.
  const canonical = withoutEmpty({
    overlay: overlay && {
      image: overlay.image,
      name: overlay.name,
      options: sorted(overlay.options),
    },
    customization: {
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
  const written = asGoWrites({ ...canonical, customization: canonical.customization ?? {} });
  return {
    id: createHash("sha256").update(written).digest("hex"),
    text: written,
    file,
    extensions: systemExtensions?.officialExtensions ?? [],
  };
}

/** Warns of unknown system extensions: Image Factory says so only when a node pulls its installer. */
export async function extensionWarnings(
  root: string,
  { imageFactoryUrl, talosVersion }: Pick<Cluster, "imageFactoryUrl" | "talosVersion">,
  schematics: Iterable<Schematic>,
): Promise<string[]> {
  const used = [...schematics].flatMap(({ file, extensions }) =>
    extensions.map((name) => ({ file, name })),
  );
  if (used.length === 0) return [];
  // A released version's list does not change.
  const list = `${new URL(imageFactoryUrl).host.replace(":", "-")}-${talosVersion}.json`;
  const cache = join(root, process.env.PHOEBE_LAB ?? "", ".factory", list);
  try {
    if (!existsSync(cache)) {
      const answer = await get(
        `${imageFactoryUrl}/version/${talosVersion}/extensions/official`,
        {},
        10,
      );
      writeWhole(
        cache,
        JSON.stringify(((await answer.json()) as { name: string }[]).map(({ name }) => name)),
      );
    }
    const known = JSON.parse(readFileSync(cache, "utf8")) as string[];
    const unknown = used.filter(({ name }) => !known.includes(name));
    return unknown.map(
      ({ file, name }) =>
        `${file}: Image Factory lists no extension ${name} for Talos ${talosVersion}${didYouMean(name, known)}`,
    );
  } catch (error) {
    return [
      `Whether Image Factory has the system extensions was not checked: ${(error as Error).message}`,
    ];
  }
}

/** The text as Go's YAML encoder writes it, since the ID is a hash of that. */
function asGoWrites(value: object): string {
  const document = new Document(value, { version: "1.1" });
  visit(document, {
    Scalar(_, node) {
      // A text that would be read back as a number, or as a word such as yes.
      const { value } = node;
      if (
        typeof value === "string" &&
        /^[\w.:+~<-]+$/.test(value) &&
        parse(value, { version: "1.1" }) !== value
      )
        node.type = "QUOTE_DOUBLE";
    },
  });
  // It indents the lines of a text in a list by whole steps.
  return document
    .toString({ indent: 4, lineWidth: 0, singleQuote: true })
    .replace(/^ {14}/gm, " ".repeat(12));
}

function withoutEmpty(value: object): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(value).flatMap(([key, member]) => {
      const kept =
        typeof member === "object" && member !== null && !Array.isArray(member)
          ? withoutEmpty(member)
          : member;
      const isEmpty =
        kept === undefined ||
        kept === null ||
        (typeof kept === "object" && Object.keys(kept).length === 0);
      return isEmpty ? [] : [[key, kept]];
    }),
  );
}

/** Go's encoder sorts the keys of a free mapping. */
function sorted(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sorted);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .sort()
      .map(([key, member]) => [key, sorted(member)]),
  );
}

type Factory = Pick<Cluster, "imageFactoryUrl" | "talosVersion" | "secureBoot">;

/** What a node pulls to install Talos and to upgrade it. */
export function installerImage(
  { imageFactoryUrl, talosVersion, secureBoot }: Factory,
  { id }: Pick<Schematic, "id">,
): string {
  return `${new URL(imageFactoryUrl).host}/metal-installer${secureBoot ? "-secureboot" : ""}/${id}:${talosVersion}`;
}
