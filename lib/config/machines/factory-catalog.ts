/**
 * Compares schematics with what Image Factory offers. The factory accepts any name in a schematic,
 * and reports an unknown name only when the image is pulled.
 *
 * @see EnhanceFromSchematic in https://github.com/siderolabs/image-factory/blob/main/internal/profile/profile.go
 */
import { join } from "node:path";
import { closest, distance } from "fastest-levenshtein";
import { z } from "zod";
import { httpFetch } from "../../clients/net/http.ts";
import { schematicStringsAt } from "../../machine-config/image-traits.ts";
import { parseWith } from "../../util/config-error.ts";
import { writeAtomically } from "../../util/files.ts";
import { assertNotCommitted } from "../../util/git.ts";
import { exists, readExternalFile } from "../../util/reader.ts";
import { parseYaml } from "../../util/yaml.ts";
import type { Cluster } from "../schema.ts";
import type { DeclaredSchematic } from "./schematic.ts";

type FactorySettings = Pick<Cluster, "imageFactoryUrl" | "talosVersion" | "cacheDir">;
type Kind = "extension" | "overlay";

/** The former names that the factory serves but does not list, each with its current name. */
const aliases = new Map([
  ["siderolabs/amdgpu-firmware", "siderolabs/amdgpu"],
  ["siderolabs/gasket", "siderolabs/gasket-driver"],
  ["siderolabs/i915-ucode", "siderolabs/i915"],
  ["siderolabs/nonfree-kmod-nvidia", "siderolabs/nonfree-kmod-nvidia-lts"],
  ["siderolabs/nvidia-container-toolkit", "siderolabs/nvidia-container-toolkit-lts"],
  ["siderolabs/nvidia-fabricmanager", "siderolabs/nvidia-fabric-manager-lts"],
  ["siderolabs/nvidia-open-gpu-kernel-modules", "siderolabs/nvidia-open-gpu-kernel-modules-lts"],
  ["siderolabs/talos-vmtoolsd", "siderolabs/vmtoolsd-guest-agent"],
  ["siderolabs/usb-modem", "siderolabs/usb-modem-drivers"],
  ["siderolabs/v4l-uvc", "siderolabs/v4l-uvc-drivers"],
  ["siderolabs/xe-guest-utilities", "siderolabs/xen-guest-agent"],
]);

const namesIn = ({ extensions, text }: DeclaredSchematic, kind: Kind) =>
  kind === "extension" ? extensions : schematicStringsAt(text, "overlay", "name");

/** Warns of unknown extensions and overlays, or that the factory could not be asked. */
export async function factoryWarnings(
  root: string,
  settings: FactorySettings,
  schematics: readonly DeclaredSchematic[],
): Promise<string[]> {
  const check = async (kind: Kind) => {
    if (schematics.every((schematic) => namesIn(schematic, kind).length === 0)) return [];
    const known = await listOfficial(root, settings, kind);
    return schematics.flatMap((schematic) =>
      namesIn(schematic, kind)
        .filter((name) => !known.includes(name) && !known.includes(aliases.get(name) ?? name))
        .map(
          (name) =>
            `${schematic.file}: Image Factory lists no ${kind} ${name} for Talos ` +
            `${settings.talosVersion}${hintFor(kind, name, known)}`,
        ),
    );
  };
  const checks = (["extension", "overlay"] as const).map((kind) =>
    check(kind).catch(({ message }) => `Cannot check the ${kind}s with Image Factory: ${message}`),
  );
  return (await Promise.all(checks)).flat();
}

/** Suggests only the correction of a typo, because a similar name may be for other hardware. */
function hintFor(kind: Kind, name: string, known: readonly string[]): string {
  if (kind === "overlay") return `. It has ${known.join(", ") || "none"}`;
  const lastPartOf = (text: string) => text.replace(/.*\//, "");
  const similar = known.filter((other) => distance(lastPartOf(name), lastPartOf(other)) <= 2);
  return similar.length > 0 ? `; did you mean ${closest(name, similar)}?` : "";
}

/**
 * Lists the extensions or overlays that Image Factory offers for a Talos version. The result is
 * cached on disk, because a released version's list does not change.
 */
async function listOfficial(
  root: string,
  { imageFactoryUrl, talosVersion, cacheDir = "" }: FactorySettings,
  kind: Kind,
): Promise<string[]> {
  const host = new URL(imageFactoryUrl).host.replace(":", "-");
  const suffix = kind === "overlay" ? "-overlays" : "";
  const cacheFile = join(root, cacheDir, ".factory", `${host}-${talosVersion}${suffix}.json`);
  if (exists(cacheFile)) {
    assertNotCommitted(root, cacheFile);
    const cached = parseYaml(cacheFile, readExternalFile(cacheFile).toString(), { secret: true });
    return parseWith(z.array(z.string()), cached, cacheFile, { secret: true });
  }

  const url = `${imageFactoryUrl}/version/${talosVersion}/${kind}s/official`;
  const response = await httpFetch(url, { signal: AbortSignal.timeout(10_000) });
  if (!response.ok) throw new Error(`${url}: ${response.status} ${response.statusText}`);
  const names = ((await response.json()) as { name: string }[]).map(({ name }) => name);
  writeAtomically(cacheFile, JSON.stringify(names));
  return names;
}
