/** Shared by the unit and integration tests named bundle.test.ts. */

import { stringify } from "yaml";
import { replaceScalars } from "../../../../lib/util/yaml-scalars.ts";

/** Returns a file in the format of SOPS, and `<path>.decrypted` for the fake `sops` to print. */
export function encrypted(path: string, content: object, secrets = /./): Record<string, string> {
  const plaintext = stringify(content);
  const hidden = replaceScalars(plaintext, ({ value, path: key, isKey }) =>
    isKey || !secrets.test(key)
      ? undefined
      : `ENC[AES256_GCM,data:${Buffer.from(value).toString("base64")},iv:eA==,tag:eA==,type:str]`,
  ).replace(/"(ENC\[.*\])"/g, "$1");
  const metadata =
    "sops:\n    age:\n        - recipient: age1abcdefgh\n          enc: |\n            x\n" +
    "    mac: ENC[AES256_GCM,data:eA==,type:str]\n";
  return { [path]: hidden + metadata, [`${path}.decrypted`]: plaintext };
}
