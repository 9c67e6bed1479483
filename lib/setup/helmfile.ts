/** Reads the outline of a bootstrap helmfile: its releases, their order and their hooks. */
import { basename, dirname, join, resolve } from "node:path";
import { fieldAt, listAt, stringAt } from "../config/apps/documents.ts";
import { parseDocuments } from "../util/yaml.ts";

/** A release that is installed before Flux runs. */
export interface BootstrapEntry {
  readonly namespace: string;
  readonly name: string;
  readonly crdsOnly: boolean;
  /** The releases that it waits for, as `<namespace>/<release>`. */
  readonly needs: readonly string[];
  /** The absolute paths that its hooks pass to `kubectl apply`. */
  readonly manifests: readonly string[];
  /** The commands of other hooks, except those that only wait. */
  readonly otherHooks: readonly string[];
  /** Its chart. Set only if the helmfile passes no values, so the chart fully describes it. */
  readonly chart?: { chart: string; version?: string; repository: string };
}

/** Whether a file is a helmfile with releases. */
export const isHelmfile = (file: string, text: string) =>
  /helmfile.*\.ya?ml(\.gotmpl)?$/.test(file) && /^releases:/m.test(text);

/** Parses a helmfile without running its templates, which can execute commands. */
export function parseHelmfile(path: string, text: string): BootstrapEntry[] {
  const yaml = text
    .replace(/\{\{-? *\.Release\.(Name|Namespace) *-?\}\}/g, "__$1__")
    .replace(/^ *\{\{.*\}\} *$/gm, "")
    .replace(/\{\{.*?\}\}/gs, "__template__");
  const documents = parseDocuments(path, yaml).map(({ content }) => content);
  const repositories = documents.flatMap((content) => listAt(content, "repositories"));
  const crdsOnly = /\bcrds?\b/.test(join(basename(dirname(path)), basename(path)));

  return documents
    .flatMap((content) => listAt(content, "releases"))
    .filter((release) => fieldAt(release, "installed") !== false)
    .map((release) => {
      const name = stringAt(release, "name") ?? "";
      const namespace = stringAt(release, "namespace") ?? "default";
      const needs = listAt(release, "needs").map((need) =>
        [namespace, ...String(need).split("/")].slice(-2).join("/"),
      );
      const commands = listAt(release, "hooks").map((hook) =>
        [stringAt(hook, "command"), ...listAt(hook, "args")]
          .join(" ")
          .replaceAll("__Namespace__", namespace)
          .replaceAll("__Name__", name),
      );
      const chart = chartOf(release, repositories);
      return { namespace, name, crdsOnly, needs, chart, ...classifyHooks(dirname(path), commands) };
    });
}

function classifyHooks(folder: string, commands: readonly string[]) {
  const isApply = (command: string) => /^kubectl\b.* apply /.test(command);
  const onlyWaits = (command: string) =>
    /kubectl (wait|get) /.test(command) && !/ (apply|create|patch|delete) /.test(command);
  const manifests = commands
    .filter(isApply)
    .flatMap((command) => [...command.matchAll(/ (?:--filename|--kustomize|-[fk])[= ](\S+)/g)])
    .map(([, path = ""]) => resolve(folder, path));
  return { manifests, otherHooks: commands.filter((each) => !isApply(each) && !onlyWaits(each)) };
}

function chartOf(release: unknown, repositories: readonly unknown[]): BootstrapEntry["chart"] {
  if (["values", "set", "secrets", "inherit"].some((key) => fieldAt(release, key)))
    return undefined;
  const [, prefix = "", chart = ""] = /^(.*)\/(.*)$/.exec(stringAt(release, "chart") ?? "") ?? [];
  const named = repositories.find((each) => stringAt(each, "name") === prefix);
  const repository = (stringAt(named, "url") ?? prefix).replace(/\/$/, "");
  return { chart, version: stringAt(release, "version"), repository };
}
