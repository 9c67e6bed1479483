/** Reads the volumes of a machine config. Each is known by its document's `kind name`. */
import { pathOf, settingsWith } from "./lookup.ts";
import { type Documents, kindInKey, readByDocument, readSetting } from "./read.ts";
import { settings } from "./settings.ts";

/** The settings that declare a volume, as opposed to configuring one of Talos's own. */
export const declaredVolumes = settingsWith("volumeIdPrefix");

/** Returns the ID that Talos gives a document's volume, such as `u-data` or `STATE`. */
export function volumeIdOf(documentId: string): string {
  const kind = kindInKey(documentId);
  const setting = declaredVolumes.find((name) => pathOf(name, "document") === kind);
  return (setting ? settings[setting].volumeIdPrefix : "") + documentId.slice(kind.length + 1);
}

/** Returns each volume's encryption keys. Legacy ones go by the document that would hold them. */
export function volumeKeysIn(documents: Documents): Map<string, unknown[]> {
  const legacy = (["stateKeys", "ephemeralKeys"] as const).map((name) => {
    const [id = ""] = pathOf(name, "document").split(".");
    return [id, readSetting(documents, name, "legacy")] as const;
  });
  return new Map(
    [...legacy, ...readByDocument(documents, "volumeKeys")].flatMap(([id, keys]) =>
      Array.isArray(keys) ? [[id, keys]] : [],
    ),
  );
}
