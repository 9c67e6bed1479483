/**
 * Runs `kubectl kustomize` on a copy. kustomize reads any file, URL or git repository that a
 * kustomization names, and no two YAML parsers agree on what a hostile file names. So kustomize
 * gets neither the user's kustomizations nor any path from them:
 *
 * - Each kustomization is parsed and checked here, and written as JSON to a folder of its own.
 * - Each file that it names is copied there through `reader.ts`, under a generated name.
 *
 * As in Flux, the originals may be anywhere in the repository. As a second barrier, kustomize's
 * default load restriction confines it to the copies. A sandbox is no alternative, because
 * kustomize has none, and namespaces need Linux.
 */
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { devNull, tmpdir } from "node:os";
import { basename, dirname, isAbsolute, join, relative, resolve } from "node:path";
import { argv } from "../../clients/arguments.ts";
import { goRuntimeSettings } from "../../clients/process.ts";
import { ErrorCollector } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { UnreadableError } from "../../util/files.ts";
import { toPortableJson } from "../../util/quote.ts";
import { exists, isFolder, readBytes, resolveInRepository } from "../../util/reader.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { type BuiltObject, splitOutput } from "./built-objects.ts";
import { fieldError, readDocuments, type SourceDocument } from "./documents.ts";
import { PathEntry, parseKustomization, parsePluginConfig } from "./kustomization-schema.ts";
import { cachedOutput } from "./kustomize-cache.ts";

/** The file names that kustomize looks for. */
export const kustomizationFiles = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/** Returns the path of a folder's kustomization file, if it has one. */
export const findKustomization = (folder: string) =>
  kustomizationFiles.map((name) => join(folder, name)).find(exists);

/** Whether a kustomization's entry looks like a URL or a git repository. */
export const looksRemote = (entry: string) => /:\/\/|^[\w-]+@|^github\.com\//.test(entry);

/** Says where a kustomization's entries lead if Flux rearranges the repository's files. */
export interface Layout {
  /** Differs between any two layouts. */
  readonly id: string;
  /** Returns the absolute path that an entry stands for, unless the entry leads to nothing. */
  locate(kustomization: SourceDocument, entry: string): string | undefined;
}

/**
 * Returns the absolute path of an existing file or folder that a kustomization names.
 *
 * @param key - The key under which `entry` is written, for messages.
 * @throws {ConfigError} If it is remote, missing or outside the repository.
 */
export function resolveEntry(
  root: string,
  kustomization: SourceDocument,
  key: string,
  entry: string,
  layout?: Layout,
): string {
  const refuse = (reason: string) => fieldError(kustomization, key, `${entry} ${reason}`);
  if (isAbsolute(entry)) throw refuse("must be a relative path within the git repository");
  try {
    // Like kustomize, start from the real folder of the kustomization.
    const folder = resolveInRepository(root, dirname(kustomization.path));
    const named = layout ? layout.locate(kustomization, entry) : resolve(folder, entry);
    const path = named && resolveInRepository(root, named);
    if (path && exists(path)) return path;
  } catch (error) {
    throw error instanceof UnreadableError ? refuse(error.reason) : error;
  }
  throw refuse(
    looksRemote(entry)
      ? "is remote, and is not fetched. Copy it into the repository"
      : `does not exist${layout ? " in the ArtifactGenerator's artifact" : ""}`,
  );
}

/** Splits a generator's `[<key>=]<file>`. The key defaults to the file's name. */
function splitFileSource(source: string): [key: string, file: string] {
  const [, key, file = source] = /^([^=]*)=(.*)$/s.exec(source) ?? [];
  return [key ?? basename(file), file];
}

interface BuildOptions {
  /** Resources that are in no file. */
  readonly objects?: readonly object[];
  /** Leaves out remote resources, which only add objects. A remote component is still refused. */
  readonly skipRemoteResources?: boolean;
  readonly layout?: Layout;
  /** Whether the objects are the configs of another kustomization's plugins. */
  readonly buildsPlugins?: boolean;
}

/**
 * Builds a kustomization, which need not be on disk: its paths start from its file's folder.
 *
 * @throws {UserError} If a key or path is not allowed, or kustomize fails.
 */
export function runKustomize(
  root: string,
  kustomization: SourceDocument,
  options: BuildOptions = {},
): BuiltObject[] {
  const { file } = kustomization;
  using folder = mkdtempDisposableSync(join(tmpdir(), "phoebe-kustomize-"));
  const copy = new Copy(root, folder.path, options);
  const target = join(folder.path, copy.addKustomization(kustomization, { isOutermost: true }));
  const stdout = cachedOutput(copy.digest(), () => runKubectl(file, copy, target));
  return splitOutput(stdout, (origin) => copy.findSource(origin) ?? kustomization);
}

function runKubectl(file: string, copy: Copy, target: string): string {
  const { status, stdout, stderr, error } = spawnSync("kubectl", argv`kustomize ${target}`, {
    encoding: "utf8",
    env: { ...goRuntimeSettings, ...kubectlEnvironment() },
    maxBuffer: 2 ** 28,
    timeout: 120_000,
  });
  if (error && "code" in error && error.code === "ETIMEDOUT") {
    throw new UserError(
      `${file}: kubectl kustomize did not finish in two minutes. Check its files for a YAML alias ` +
        "that refers to itself.",
    );
  }
  if (error) throw new UserError(`${file} needs kubectl, which cannot be run: ${error.message}`);
  if (status === 0) return stdout;
  const message = copy.restoreNames(stderr.replace(/^# Warning: .*\n/gm, "").trim());
  throw new UserError(`${file}: kubectl kustomize failed: ${message}`);
}

/**
 * Keeps only what a version manager's shim needs to find kubectl. Before version 5, kustomize
 * fills a bare name in an `envs` file from the environment.
 */
function kubectlEnvironment(): NodeJS.ProcessEnv {
  const needed = /^(PATH|HOME|XDG_\w+_HOME|(ASDF|MISE)_\w+_(DIR|PATHS|VERSION))$/;
  const inherited = Object.entries(process.env).filter(([name]) => needed.test(name));
  // Google's build of kubectl would ask the current cluster which version to run.
  return { ...Object.fromEntries(inherited), KUBECONFIG: devNull, GIT_ALLOW_PROTOCOL: "none" };
}

/** A kustomization, and the absolute path of the folder that holds its copy. */
interface Owner {
  readonly kustomization: SourceDocument;
  readonly folder: string;
}

/** The copies of kustomizations and their files, in a private folder. */
class Copy {
  readonly #root: string;
  readonly #folder: string;
  /** What each generated name stands for, relative to the project. */
  readonly #originals = new Map<string, string>();
  /** The generated names of the kustomizations, by their files. kustomize reports any cycle. */
  readonly #kustomizations = new Map<string, string>();
  /** The kustomizations and resource files, by their generated names. */
  readonly #sources = new Map<string, SourceDocument>();
  readonly #options: BuildOptions;
  readonly #hash = createHash("sha256");

  constructor(root: string, folder: string, options: BuildOptions) {
    this.#root = root;
    this.#folder = folder;
    this.#options = options;
  }

  /** Returns the name of the new folder. */
  addKustomization(kustomization: SourceDocument, { isOutermost = false } = {}): string {
    const name = this.#generateName(dirname(kustomization.file));
    this.#kustomizations.set(kustomization.path, name);
    const folder = join(this.#folder, name);
    mkdirSync(folder);
    this.#sources.set(name, kustomization);
    const owner = { kustomization, folder };
    const content = parseKustomization(kustomization);
    if (isOutermost) {
      const objects = (this.#options.objects ?? []).map((object) =>
        this.#write(owner, kustomization.file, toPortableJson(object)),
      );
      content.resources = [...(content.resources ?? []), ...objects];
      content.buildMetadata = [...(content.buildMetadata ?? []), "originAnnotations"];
    }
    this.#writeFile(join(folder, "kustomization.yaml"), this.#encode(owner, content));
    return name;
  }

  /** Returns the file that kustomize's annotation names as the origin of an object. */
  findSource(origin: string): SourceDocument | undefined {
    return this.#sources.get(origin.match(/phoebe-copy-\d+/g)?.at(-1) ?? "");
  }

  /** Returns a hash of all copies, once they are written. */
  digest(): string {
    return this.#hash.digest("hex");
  }

  /** Replaces the paths of copies in a message with those of their originals. */
  restoreNames(message: string): string {
    return message.replace(
      /(?:[^\s'"]*\/)?(phoebe-copy-\d+)/g,
      (path, name: string) => this.#originals.get(name) ?? path,
    );
  }

  #generateName(original: string): string {
    const name = `phoebe-copy-${this.#originals.size}`;
    this.#originals.set(name, original);
    return name;
  }

  #encode(owner: Owner, content: object): string {
    const errors = new ErrorCollector();
    const json = toPortableJson(content, (_, value) =>
      value instanceof PathEntry ? errors.collect(() => this.#addEntry(owner, value)) : value,
    );
    errors.throwIfAny();
    return json;
  }

  /** Copies what an entry names, and returns the entry that names the copy. */
  #addEntry(owner: Owner, { role, key, text }: PathEntry): string {
    const { kustomization } = owner;
    const locate = (entry: string) =>
      resolveEntry(this.#root, kustomization, key, entry, this.#options.layout);
    const isInline = /^\s*\{|\n/.test(text);
    switch (role) {
      case "file":
        return this.#addFile(owner, locate(text));
      case "include":
        if (this.#options.skipRemoteResources && key !== "components" && looksRemote(text))
          return this.#write(owner, text, "");
        return this.#addInclude(owner, key, locate(text));
      case "source": {
        const [name, file] = splitFileSource(text);
        return `${name}=${this.#addFile(owner, locate(file))}`;
      }
      case "patch":
        return isInline ? this.#write(owner, key, text) : this.#addFile(owner, locate(text));
      case "plugin": {
        const configs = isInline
          ? parseDocuments(kustomization.file, text, { kubernetes: true })
              .filter(({ content }) => content !== null)
              .map(({ content }) => ({ ...kustomization, content }))
          : this.#readPluginConfigs(locate(text));
        const encoded = configs.map((config) => this.#encode(owner, parsePluginConfig(config)));
        return this.#write(owner, configs[0]?.file ?? key, encoded.join("\n---\n"));
      }
    }
  }

  /** A folder is built here, so that its configs are checked like those in a file. */
  #readPluginConfigs(path: string): SourceDocument[] {
    const { layout, buildsPlugins } = this.#options;
    const file = buildsPlugins ? undefined : findKustomization(path);
    const [kustomization] = file ? readDocuments(this.#root, file) : [];
    if (!kustomization) return readDocuments(this.#root, path);
    const built = runKustomize(this.#root, kustomization, { layout, buildsPlugins: true });
    return built.map((each) => each.read());
  }

  #addInclude(owner: Owner, key: string, path: string): string {
    if (!isFolder(this.#root, path)) return this.#addFile(owner, path);
    const file = findKustomization(path);
    const known = file && this.#kustomizations.get(file);
    if (known) return `../${known}`;

    const [included] = file ? readDocuments(this.#root, file) : [];
    if (included) return `../${this.addKustomization(included)}`;
    const detail = `${relative(this.#root, path)} has no kustomization.yaml, or an empty one`;
    throw fieldError(owner.kustomization, key, detail);
  }

  #addFile(owner: Owner, path: string): string {
    const [file, bytes] = [relative(this.#root, path), readBytes(this.#root, path)];
    // kustomize runs a plugin with this annotation, but omits its config from a build's output.
    if (this.#options.buildsPlugins && bytes.includes("config.kubernetes.io/local-config"))
      throw new UserError(`${file}: phoebe cannot read a folder's plugin that has local-config.`);
    const name = this.#write(owner, file, bytes);
    this.#sources.set(name, { path, file, text: bytes.toString(), line: 1, content: undefined });
    return name;
  }

  #write({ folder }: Owner, original: string, content: string | Buffer): string {
    const name = this.#generateName(original);
    this.#writeFile(join(folder, name), content);
    return name;
  }

  #writeFile(path: string, content: string | Buffer): void {
    this.#hash.update(`${relative(this.#folder, path)} ${Buffer.byteLength(content)}\n`);
    this.#hash.update(content);
    writeFileSync(path, content);
  }
}
