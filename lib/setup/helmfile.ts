/** Reads the outline of bootstrap helmfiles: their releases, order, values and hooks. */
import { basename, dirname, join, matchesGlob, relative, resolve } from "node:path";
import { fieldAt, listAt, mappingAt, stringAt } from "../config/apps/documents.ts";
import type { Repository } from "../config/apps/flux/repository.ts";
import { looksRemote } from "../config/apps/run-kustomize.ts";
import { releaseKeyOf } from "../config/apps/types.ts";
import { attempt, UserError } from "../util/errors.ts";
import { isMapping } from "../util/values.ts";
import { parseDocuments } from "../util/yaml.ts";

/** The values that a helmfile passes to a release. */
export type HelmfileValues =
  /** Mappings and the absolute paths of files, in merge order. */
  | { readonly kind: "plain"; readonly layers: readonly (string | Record<string, unknown>)[] }
  /** A template reads them from the HelmRelease. */
  | { readonly kind: "helm-release" }
  /** They come from other templates, `set` or `secrets`. */
  | { readonly kind: "unknown" };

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
  /** Undefined if no helmfile lists the release. */
  readonly values?: HelmfileValues;
  readonly chart?: { chart: string; version?: string; repository: string };
}

/** Whether a file has the name of a helmfile, or is in a folder of helmfiles. */
export const isNamedLikeHelmfile = (file: string) => /helmfile.*\.ya?ml(\.gotmpl)?$/.test(file);

/** Whether a file is a helmfile with releases, or with other helmfiles. */
export const isHelmfile = (file: string, text: string) =>
  isNamedLikeHelmfile(file) && /^(releases|helmfiles):/m.test(text);

/** Why the releases of some helmfiles are not known. */
export const needsTemplates = "Its templates decide what it lists, and phoebe does not run them.";

/** Whether a text had a template, of which the outline has only a marker. */
export const hadTemplate = (text: string) => text.includes("__template__");

/** Parses a helmfile without running its templates, which can execute commands. */
function parseOutline({ texts, projectRoot }: Repository, path: string): unknown[] {
  const text = texts.get(path) ?? "";
  const yaml = text
    .replace(/\{\{-? *\.Release\.(Name|Namespace) *-?\}\}/g, "__$1__")
    .replace(/^ *\{\{.*\}\} *$/gm, "")
    .replace(/\{\{.*?\}\}/gs, "__template__");
  const documents = attempt(() => parseDocuments(relative(projectRoot, path), yaml));
  if (!(documents instanceof UserError)) return documents.map(({ content }) => content);
  throw yaml === text ? documents : new UserError(needsTemplates);
}

/**
 * Returns the files that helmfile runs one after the other for a file: those that it lists under
 * `helmfiles`, and then the file itself.
 */
export function expandHelmfile(repository: Repository, path: string, seen = [path]): string[] {
  const listed = parseOutline(repository, path)
    .flatMap((content) => listAt(content, "helmfiles"))
    .map((entry) => resolve(dirname(path), stringAt(entry, "path") ?? String(entry)))
    .flatMap((glob) => [...repository.texts.keys()].filter((each) => matchesGlob(each, glob)))
    .filter((each) => !seen.includes(each));
  seen.push(...listed);
  return [...listed.flatMap((each) => expandHelmfile(repository, each, seen)), path];
}

/** Joins the releases of consecutive helmfiles. A file's first ones wait for the previous last. */
export function inSequence(files: readonly (readonly BootstrapEntry[])[]): BootstrapEntry[] {
  const result: BootstrapEntry[] = [];
  let previous: string[] = [];
  for (const file of files) {
    // CRDs are created before all releases, and a release is installed only once.
    const installed = result.filter(({ crdsOnly }) => !crdsOnly).map(releaseKeyOf);
    const entries = file.filter(
      (each) => !each.crdsOnly && !installed.includes(releaseKeyOf(each)),
    );
    const keys = entries.map(releaseKeyOf);
    result.push(
      ...file.filter(({ crdsOnly }) => crdsOnly),
      ...entries.map((entry) =>
        entry.needs.some((need) => keys.includes(need))
          ? entry
          : { ...entry, needs: [...entry.needs, ...previous] },
      ),
    );
    const last = keys.filter((key) => !entries.some(({ needs }) => needs.includes(key)));
    if (last.length > 0) previous = last;
  }
  return result;
}

/** Returns the releases of one helmfile. */
export function parseHelmfile(repository: Repository, path: string): BootstrapEntry[] {
  const own = parseOutline(repository, path);
  const bases = own
    .flatMap((content) => listAt(content, "bases"))
    .flatMap((base) => parseOutline(repository, resolve(dirname(path), String(base))));
  const documents = [...bases, ...own];
  const repositories = documents.flatMap((content) => listAt(content, "repositories"));
  const crdsOnly = /\bcrds?\b/.test(join(basename(dirname(path)), basename(path)));

  return own
    .flatMap((content) => listAt(content, "releases"))
    .map((release) => withTemplates(release, documents))
    .filter((release) => fieldAt(release, "installed") !== false)
    .map((written) => {
      const name = stringAt(written, "name") ?? "";
      const namespace = stringAt(written, "namespace") ?? "default";
      const fill = (text: string) =>
        text.replaceAll("__Namespace__", namespace).replaceAll("__Name__", name);
      const needs = listAt(written, "needs").map((need) =>
        [namespace, ...String(need).split("/")].slice(-2).join("/"),
      );
      const commands = listAt(written, "hooks").map((hook) =>
        fill([stringAt(hook, "command"), ...listAt(hook, "args")].join(" ")),
      );
      const layers = listAt(written, "values").map((each) =>
        isMapping(each) ? each : resolve(dirname(path), fill(String(each))),
      );
      return {
        ...{ namespace, name, crdsOnly, needs },
        chart: chartOf(written, repositories),
        values: classifyValues(repository, written, layers),
        ...classifyHooks(dirname(path), commands),
      };
    });
}

/** Adds what a release inherits from the helmfile's `templates`. Their values come first. */
function withTemplates(release: unknown, documents: readonly unknown[]): object {
  const templates = Object.assign({}, ...documents.map((each) => mappingAt(each, "templates")));
  const parts = [
    ...documents.flatMap((each) => fieldAt(each, "defaultInherit") ?? []),
    ...listAt(release, "inherit").map((each) => stringAt(each, "template")),
  ].map((name) => mappingAt(templates, String(name)));
  const values = [...parts, release].flatMap((each) => listAt(each, "values"));
  return Object.assign({}, ...parts, release, { values });
}

function classifyValues(
  { texts }: Repository,
  release: object,
  layers: (string | Record<string, unknown>)[],
): HelmfileValues {
  const isTemplate = (layer: string | object) =>
    typeof layer === "string"
      ? layer.endsWith(".gotmpl") || !texts.has(layer)
      : /__(template|Name|Namespace)__/.test(JSON.stringify(layer));
  const otherKeys = ["set", "setString", "setTemplate", "secrets", "valuesTemplate"];
  if (otherKeys.some((key) => fieldAt(release, key))) return { kind: "unknown" };
  if (!layers.some(isTemplate)) return { kind: "plain", layers };
  const readsHelmRelease = (layer: string | object) =>
    typeof layer === "string" && /helm-?release|spec\W+values/i.test(texts.get(layer) ?? "");
  return { kind: layers.every(readsHelmRelease) ? "helm-release" : "unknown" };
}

function classifyHooks(folder: string, commands: readonly string[]) {
  const argumentsOf = (command: string) =>
    [...command.matchAll(/ (?:--filename|--kustomize|-[fk])[= ](\S+)/g)].map(
      ([, path = ""]) => path,
    );
  const isPath = (argument: string) =>
    argument !== "-" && !looksRemote(argument) && !hadTemplate(argument);
  const isApply = (command: string) => /^kubectl\b.* apply /.test(command);
  const appliesPaths = (command: string) => isApply(command) && argumentsOf(command).every(isPath);
  const onlyWaits = (command: string) =>
    /kubectl (wait|get) /.test(command) && !/ (apply|create|patch|delete) /.test(command);
  const manifests = commands
    .filter(isApply)
    .flatMap(argumentsOf)
    .filter(isPath)
    .map((path) => resolve(folder, path));
  return {
    manifests,
    otherHooks: commands.filter((each) => !appliesPaths(each) && !onlyWaits(each)),
  };
}

function chartOf(release: unknown, repositories: readonly unknown[]): BootstrapEntry["chart"] {
  const [, prefix = "", chart = ""] = /^(.*)\/(.*)$/.exec(stringAt(release, "chart") ?? "") ?? [];
  const named = repositories.find((each) => stringAt(each, "name") === prefix);
  const repository = (stringAt(named, "url") ?? prefix).replace(/\/$/, "");
  return { chart, version: stringAt(release, "version"), repository };
}
