/** Evaluates one Flux Kustomization, as kustomize-controller does. */
import { join, sep } from "node:path";
import { attempt, UserError } from "../../../util/errors.ts";
import type { BuiltObject } from "../built-objects.ts";
import {
  fieldAt,
  fieldError,
  listAt,
  locate,
  mappingAt,
  objectNameOf,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { includedPaths } from "../kustomize.ts";
import type { Artifact } from "./artifacts.ts";
import { type Generated, generateKustomization } from "./generate.ts";
import { hasFluxKustomization, isFluxKustomization, type Repository } from "./repository.ts";
import { ArtifactFiles, filesOfFolder, type SourceFiles } from "./source-files.ts";
import { scopeOf } from "./substitute-from.ts";
import { hasVariables, type Overrides, type Scope, type Substitution } from "./variables.ts";

/** An object as kustomize builds it. Its variables are not substituted yet. */
export interface Applied {
  readonly document: SourceDocument;
  /** Undefined if no Flux Kustomization applies it. */
  readonly sync?: Sync;
}

/** Identifies an object. A namespace that is not known matches any. */
export interface ObjectReference {
  readonly kind: string;
  readonly name: string;
  readonly namespace?: string;
}

/** What a Kustomization needs from the others in its cluster. */
export interface SyncContext {
  readonly repository: Repository;
  readonly substitution: Substitution;
  /** The root of the source that the root Kustomization syncs, and that source's name. */
  readonly source: { readonly root: string; readonly name: string | undefined };
  /** Substitutes variables with the settings of `flux.yaml`. */
  resolve(object: Applied): SourceDocument;
  find(reference: ObjectReference, from: Sync): Applied | undefined;
  findArtifact(artifact: ObjectReference, from: Sync): Artifact | undefined;
  build(generated: Generated): BuiltObject[];
  warn(message: string): void;
}

/** What is known about a Kustomization without running kustomize. */
interface Prepared {
  readonly kustomization: SourceDocument;
  /** Undefined if the path is not in this repository. */
  readonly generated: Generated | undefined;
  readonly files: ReadonlySet<string>;
  readonly scope: Scope | undefined;
}

/** The fields of `spec` that decide what is built. Of a patch, only the target must be known. */
const buildFields = [
  "path",
  "sourceRef",
  "components",
  "targetNamespace",
  "namePrefix",
  "nameSuffix",
];

/** Returns the namespace of an object. */
export const namespaceOf = ({ content }: SourceDocument) => stringAt(content, "metadata.namespace");

/** Returns `<namespace>/<name>` of an object. */
export const qualifiedNameOf = (document: SourceDocument) =>
  [namespaceOf(document), objectNameOf(document)].filter(Boolean).join("/");

/** A Flux Kustomization in a cluster. Each getter computes on demand, and may throw a UserError. */
export class Sync {
  /** The Kustomization that applies this one. */
  readonly parent: Sync | undefined;
  readonly #context: SyncContext;
  readonly #object: Applied;
  #prepared: Prepared | UserError | undefined;
  #children: Sync[] | undefined;

  constructor(context: SyncContext, object: Applied) {
    this.#context = context;
    this.#object = object;
    this.parent = object.sync;
  }

  /** The absolute path of the file that declares it. This never throws. */
  get path(): string {
    return this.#object.document.path;
  }

  /** The Kustomization, with its parent's patches and variables. */
  get kustomization(): SourceDocument {
    return this.#prepareOnce().kustomization;
  }

  /** The absolute paths of the manifests and kustomization files that it builds. */
  get files(): ReadonlySet<string> {
    return this.#prepareOnce().files;
  }

  /** This Kustomization, followed by those that lead to it. */
  get lineage(): Sync[] {
    return [this, ...(this.parent?.lineage ?? [])];
  }

  /** The Kustomizations that it applies. Those that lead to it, such as itself, are left out. */
  get children(): Sync[] {
    const { texts } = this.#context.repository;
    if (![...this.files].some((path) => hasFluxKustomization.test(texts.get(path) ?? "")))
      return [];
    // A root that no file declares is given the usual name, which one of its objects may have too.
    const idOf = (document: SourceDocument) =>
      `${qualifiedNameOf(document)} ${join("/", stringAt(document.content, "spec.path") ?? "", ".")}`;
    const ancestors = this.lineage.map((each) => idOf(each.#object.document));
    this.#children ??= this.objects("Kustomization")
      .filter(({ document }) => isFluxKustomization(document))
      .filter(({ document }) => !ancestors.includes(idOf(document)))
      .map((object) => new Sync(this.#context, object));
    return this.#children;
  }

  /** Returns the built objects of a kind. `select` saves parsing the others. */
  objects(kind: string, select: (object: BuiltObject) => boolean = () => true): Applied[] {
    return this.#build()
      .filter((each) => each.kind === kind && select(each))
      .map((each) => ({ document: each.read(), sync: this }));
  }

  /** Substitutes this Kustomization's variables in a document. */
  substitute(document: SourceDocument, overrides: Overrides): SourceDocument {
    const scope = hasVariables(document.content) ? this.#prepareOnce().scope : undefined;
    return scope ? this.#context.substitution.apply(document, scope, overrides) : document;
  }

  #build(): BuiltObject[] {
    const { generated, kustomization } = this.#prepareOnce();
    const built = attempt(() => (generated ? this.#context.build(generated) : []));
    if (!(built instanceof UserError)) return built;
    const subject = `${locate(kustomization)}: the Kustomization ${qualifiedNameOf(kustomization)}`;
    throw new UserError(`${subject} cannot be built:\n${built.message}`);
  }

  #prepareOnce(): Prepared {
    if (!this.#prepared) {
      // Finding a variable or a source searches all Kustomizations, and must skip this one.
      this.#prepared = new UserError(`${locate(this.#object.document)}: depends on itself`);
      this.#prepared = attempt(() => this.#prepare());
    }
    if (this.#prepared instanceof UserError) throw this.#prepared;
    return this.#prepared;
  }

  #prepare(): Prepared {
    const { repository, substitution } = this.#context;
    const kustomization = this.parent ? this.#context.resolve(this.#object) : this.#object.document;
    const spec = mappingAt(kustomization.content, "spec");
    substitution.assertKnown(locate(kustomization), [
      buildFields.map((key) => spec[key]),
      listAt(spec, "images").map((each) => fieldAt(each, "name")),
      listAt(spec, "patches").map((each) => fieldAt(each, "target")),
    ]);
    const source = spec.kubeConfig ? undefined : this.#findSource(kustomization);
    const generated = source && generateKustomization(repository, kustomization, source);
    const entries = generated ? this.#excludeProject(kustomization, generated) : [];
    const files = repository.filesIncludedBy(entries, generated?.layout);
    if (generated) files.add(generated.kustomization.path);
    return { kustomization, generated, files, scope: this.#createScope(kustomization) };
  }

  #createScope(kustomization: SourceDocument): Scope | undefined {
    const sources = new Map<string, SourceDocument | undefined>();
    return scopeOf(this.#context.repository, kustomization, (kind, name) => {
      const key = `${kind}/${name}`;
      if (sources.has(key)) return sources.get(key);
      const found = this.#context.find({ kind, name, namespace: namespaceOf(kustomization) }, this);
      // A Kustomization can apply its own source, whose variables then come from itself.
      sources.set(key, found?.document);
      if (found && kind === "ConfigMap") sources.set(key, this.#context.resolve(found));
      return sources.get(key);
    });
  }

  /** Returns the files of the Kustomization's source, unless they come from elsewhere. */
  #findSource(kustomization: SourceDocument): SourceFiles | undefined {
    const { repository } = this.#context;
    const source = mappingAt(kustomization.content, "spec.sourceRef");
    if (source.kind !== "ExternalArtifact") {
      const from = this.findSourceRoot(source, stringAt(kustomization.content, "spec.path"));
      return from ? filesOfFolder(repository, from) : undefined;
    }
    const name = String(source.name);
    const namespace = stringAt(source, "namespace") ?? namespaceOf(kustomization);
    const artifact = this.#context.findArtifact({ kind: source.kind, name, namespace }, this);
    if (!artifact)
      throw fieldError(kustomization, "spec.sourceRef", `no ArtifactGenerator creates ${name}`);
    return new ArtifactFiles(repository, artifact, (each) => this.findSourceRoot(each));
  }

  /**
   * Returns the folder that a source stands for, if it is this repository. A second GitRepository
   * often is, but the path "./" would fit any other as well.
   */
  findSourceRoot(reference: unknown, path = ""): string | undefined {
    const { repository, source } = this.#context;
    const isGit = (stringAt(reference, "kind") ?? "GitRepository") === "GitRepository";
    if (stringAt(reference, "name") === source.name)
      return isGit ? repository.gitRoot : source.root;
    return isGit && /[^./]/.test(path) ? repository.gitRoot : undefined;
  }

  /** Leaves out the project's files, with a warning. Returns what else the kustomization includes. */
  #excludeProject(flux: SourceDocument, { kustomization: generated, layout }: Generated): string[] {
    const { projectRoot } = this.#context.repository;
    const entries = includedPaths(generated, layout);
    if (!entries.includes(join(projectRoot, "Pulumi.yaml"))) return entries;
    this.#context.warn(
      `${locate(flux, "path:")}: Flux syncs this project's folder, and fails on its ` +
        "YAML files. Move the project out of that path, or list it in .sourceignore",
    );
    const resources = listAt(generated.content, "resources").filter(
      (_, index) => !entries[index]?.startsWith(projectRoot + sep),
    );
    Object.assign(generated.content as object, { resources });
    return includedPaths(generated, layout);
  }
}
