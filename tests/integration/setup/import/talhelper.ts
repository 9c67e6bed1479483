/** Reads the output of talhelper that is committed in talhelper/. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import type { Bundle } from "../../../../lib/config/secrets/bundle.ts";
import { replaceScalars } from "../../../../lib/util/yaml-scalars.ts";

/** The secrets that talhelper/render.sh redacts from the fixtures, and their replacements. */
const secretsByPath: [RegExp, (bundle: Bundle, key: "crt" | "key") => string | undefined][] = [
  [/^machine\.token$/, ({ trustdinfo }) => trustdinfo.token],
  [/^machine\.ca\./, ({ certs }, key) => certs.os[key]],
  [/^cluster\.id$/, ({ cluster }) => cluster.id],
  [/^cluster\.secret$/, ({ cluster }) => cluster.secret],
  [/^cluster\.token$/, ({ secrets }) => secrets.bootstraptoken],
  [/^cluster\.\w+EncryptionSecret$/, ({ secrets }) => secrets.secretboxencryptionsecret],
  [/^cluster\.ca\./, ({ certs }, key) => certs.k8s[key]],
  [/^cluster\.aggregatorCA\./, ({ certs }, key) => certs.k8saggregator[key]],
  [/^cluster\.serviceAccount\./, ({ certs }) => certs.k8sserviceaccount.key],
  [/^cluster\.etcd\.ca\./, ({ certs }, key) => certs.etcd[key]],
];

/** Returns the machine configs of one of the clusters, with new secrets. */
export async function talhelperConfigs(name: string) {
  const folder = join(import.meta.dirname, "talhelper", name, "clusterconfig");
  const bundle = await generateSecrets("v1.6");
  const withSecrets = (text: string) =>
    replaceScalars(text, ({ value, path }) =>
      value === "thrown-away"
        ? secretsByPath.find(([pattern]) => pattern.test(path))?.[1](
            bundle,
            path.endsWith("crt") ? "crt" : "key",
          )
        : undefined,
    );
  return readdirSync(folder).map((file) => ({
    source: file.slice(file.indexOf("-") + 1),
    text: withSecrets(readFileSync(join(folder, file), "utf8")),
  }));
}
