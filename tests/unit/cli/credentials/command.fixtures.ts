import { join } from "node:path";
import { type ClientConfigKind, writeClientConfig } from "../../../../cli/credentials/file.ts";
import { kubeconfigFor, talosconfigFor } from "../../../../lib/clients/credentials.ts";
import { project } from "../../../support/project.ts";

/** Returns functions that build and write one kind of client config. */
export function helpersFor(kind: ClientConfigKind) {
  const configFor = (name: string, ca: string, key: string) => {
    const credentials = { ca: btoa(`<${ca}>`), crt: "crt", key };
    return kind === "kubeconfig"
      ? kubeconfigFor(name, "https://a", credentials)
      : talosconfigFor(name, [], [], credentials);
  };
  const fileWith = (content: string) => join(project({ config: content }), "config");
  const write = (file: string, options = {}) =>
    writeClientConfig(kind, file, configFor("home", "ours", "new-key"), options);
  return { configFor, fileWith, write };
}
