/**
 * Keeps a checkout that is behind from undoing a colleague's work.
 *
 * Each run records which commit has given each setting its value, and which values it had before. A
 * later run is refused if it takes a setting back to an earlier value, although its checkout has
 * never had the applied one. Contents are compared rather than commits, because a squash merge and a
 * rebase replace the commit. After `git revert`, the history has the applied value.
 */

import { createHmac } from "node:crypto";
import { hostname } from "node:os";
import { join } from "node:path";
import { deflateRawSync, inflateRawSync } from "node:zlib";
import { z } from "zod";
import { type Finding, refusal } from "../../rollout/model/finding.ts";
import { type Action, impactOf, type ShownChange } from "../../rollout/model/plan.ts";
import { repair } from "../../rollout/stop/remedy.ts";
import { runGit } from "../../util/git.ts";
import { oneLine } from "../../util/lines.ts";
import { exists } from "../../util/reader.ts";
import { parseJson } from "../../util/stored.ts";
import { abbreviate, sha256 } from "../../util/strings.ts";
import { isMapping, stringsIn, valueAt } from "../../util/values.ts";
import { contentOf, type InputFiles, readInput } from "./inputs.ts";
import type { RecordKind } from "./state.ts";

/** The last edit of one setting. `key` and the values are digests, and "" is an absent value. */
const editSchema = z.object({
  file: z.string(),
  key: z.string(),
  value: z.string(),
  earlier: z.array(z.string()),
  /** For a patch: the digests of the setting's path in a machine config, and of its parents. */
  within: z.array(z.string()).optional(),
  /** Counts the recorded runs. The run 0 has found the settings, rather than edited them. */
  run: z.number().default(0),
  /** Whether it takes back an edit of the run before. To apply that edit again is no revert. */
  isRevert: z.boolean().default(false),
  /** The checkout's commit, and its time in seconds since the Unix epoch. */
  commit: z.string().regex(/^[0-9a-f]+$/),
  time: z.number(),
  /** False if only the working tree had the value. */
  isCommitted: z.boolean(),
  operator: z.string(),
  /** Identifies the clone. */
  clone: z.string(),
});
type Edit = z.infer<typeof editSchema>;

function unpack(packed: string): Edit[] | undefined {
  try {
    const json = inflateRawSync(Buffer.from(packed, "base64")).toString();
    return z.array(editSchema).parse(parseJson(json));
  } catch {
    return undefined;
  }
}

/** The edits are packed into one string, which Pulumi's diff does not spell out. */
const appliedSchema = z.object({ edits: z.string().refine((packed) => unpack(packed)) });
/** What runs have begun to apply. */
export type Applied = z.infer<typeof appliedSchema>;

export const appliedFormat = { version: 1, schema: appliedSchema };
export const appliedRecord: RecordKind<Applied> = {
  type: "phoebe:index:Applied",
  format: appliedFormat,
};

const maxEarlierValues = 8;

/** A value in a document. `keys` is its `path` up to the first list, which a plan shows as a whole. */
interface Setting {
  readonly path: readonly unknown[];
  readonly keys: readonly string[];
  readonly value: unknown;
}

/** Returns the values in a document. A list's order does not count. */
function settingsIn(value: unknown): Setting[] {
  if (isMapping(value) && Object.keys(value).length > 0)
    return Object.entries(value).flatMap(([key, child]) =>
      settingsIn(child).map((each) => ({
        ...each,
        path: [key, ...each.path],
        keys: key === "$patch" ? [] : [key, ...each.keys],
      })),
    );
  if (!Array.isArray(value)) return [{ path: [], keys: [], value }];
  return value.flatMap((item) => {
    const name = valueAt(item, "hostname") ?? valueAt(item, "name");
    if (name === undefined) return { path: [item], keys: [], value: true };
    return settingsIn(item).map((each) => ({ ...each, path: [name, ...each.path], keys: [] }));
  });
}

const nameOf = (document: unknown) =>
  [["kind"], ["name"], ["metadata", "name"]].map((path) => valueAt(document, ...path));

/** Returns `a` and `a.b` for the keys `a` and `b`. */
const prefixesOf = (keys: readonly string[]) =>
  keys.map((_, index) => keys.slice(0, index + 1).join("."));

/** Lists the paths that a plan changes in machine configs. Undefined if it sends a whole config. */
export function listChangedPaths(actions: readonly Action[]): string[] | undefined {
  if (actions.some((action) => impactOf(action) === "install")) return undefined;
  return pathsIn(actions.flatMap((action) => (action.type === "config" ? action.changes : [])));
}

/** Leaves out the name that follows a document's kind, and what follows the name. */
const pathsIn = (changes: readonly ShownChange[]) =>
  changes
    .flatMap(({ path, newForm }) => (newForm ? [path, newForm.oldPath] : path))
    .map((path) => path.replace(/^(\w+)\/.*/, "$1"));

/** The settings in a stack's files, and the git history of those files. */
export class Checkout {
  readonly #root: string;
  readonly #key: string;
  /** By file, and by the digest of a setting's path. */
  readonly #settings: ReadonlyMap<string, ReadonlyMap<string, string>>;
  readonly #committed = new Map<string, ReadonlyMap<string, string>>();
  /** By the digest of a setting's path, its `within`. */
  readonly #within = new Map<string, string[]>();
  readonly #patches: readonly string[];

  /**
   * @param root - A project in a repository that has a commit.
   * @param key - A secret that never changes. It keeps others from guessing a value from its digest.
   */
  constructor(
    root: string,
    { all: files, patches }: Pick<InputFiles, "all" | "patches">,
    key: string,
  ) {
    this.#patches = patches;
    this.#root = root;
    this.#key = key;
    this.#settings = new Map(files.map((file) => [file, this.#parse(file, readInput(root, file))]));
  }

  /** Whether a record's digests were made with this checkout's key. */
  canRead(applied: Applied): boolean {
    const all = [...this.#settings.values()];
    return editsIn(applied).some(({ key }) => all.some((settings) => settings.has(key)));
  }

  /** Returns the record of a run that applies this checkout, and the files that it changes. */
  record(previous: Applied | undefined, operator: string): { record: Applied; changed: string[] } {
    // A file that the stack has only stopped using keeps its content, so it has no edits.
    const old = editsIn(previous).filter(
      ({ file }) => this.#settings.has(file) || !exists(join(this.#root, file)),
    );
    const edits = new Map(old.map((edit) => [`${edit.key} ${edit.file}`, edit]));
    const current = [...this.#settings].flatMap(([file, settings]) =>
      [...settings.keys()].map((key) => ({ file, key })),
    );
    const [commit = "", time] = this.#git("log", "-1", "--no-show-signature", "--format=%H%n%ct");
    const author = { commit, time: Number(time), operator, clone: this.#clone() };
    const run = previous ? lastRunOf(editsIn(previous)) + 1 : 0;
    const changed = new Set<string>();
    for (const { file, key } of [...old, ...current]) {
      const last = edits.get(`${key} ${file}`);
      const { value: before = "", earlier = [], within } = last ?? {};
      const value = this.#valueOf({ file, key });
      if (value === before) continue;
      changed.add(file);
      edits.set(`${key} ${file}`, {
        file,
        key,
        value,
        ...author,
        run,
        isRevert: run > 1 && last?.run === run - 1 && !last.isRevert && value === earlier[0],
        within: within ?? this.#within.get(key),
        earlier: [...new Set([before, ...earlier])].slice(0, maxEarlierValues),
        isCommitted: this.#valueAt("HEAD", { file, key }) === value,
      });
    }
    const packed = deflateRawSync(JSON.stringify([...edits.values()])).toString("base64");
    const record = previous && changed.size === 0 ? previous : { edits: packed };
    return { record, changed: [...changed] };
  }

  /**
   * Refuses to take back the applied edits that this checkout has never had.
   *
   * @param changedPaths - The result of `listChangedPaths`. The edit of a patch counts only if the
   *   plan changes its setting, because the run that recorded the edit may have rolled it back.
   */
  findUndone(applied: Applied | undefined, changedPaths?: readonly string[]): Finding[] {
    const changes = [...new Set(changedPaths)].map((path) => this.#editTest(path));
    const isInPlan = (edit: Edit) =>
      !edit.within || !changedPaths || changes.some((isAt) => isAt(edit));
    const undone = editsIn(applied)
      .filter(isInPlan)
      .filter((edit) => {
        const value = this.#valueOf(edit);
        const hasMoved = () =>
          [...this.#settings.values()].some((each) => each.get(edit.key) === edit.value);
        return value !== edit.value && edit.earlier.includes(value) && !hasMoved();
      });
    const byRun = Map.groupBy(undone, (edit) => `${edit.commit} ${edit.isCommitted} ${edit.clone}`);
    return [...byRun.values()].flatMap((edits) => {
      const run = edits[0] as Edit;
      if (this.#hasSeen(run)) return [];
      const files = [...Map.groupBy(edits, ({ file }) => file)]
        .filter(([file, own]) => {
          const commits = this.#commitsSince(run.time, file);
          return own.some(
            (edit) => !commits.some((each) => this.#valueAt(each, edit) === edit.value),
          );
        })
        .map(([file]) => file);
      if (files.length === 0) return [];
      return refuseUndoing(
        run,
        files,
        this.#git("rev-parse", "--is-shallow-repository")[0] === "true",
      );
    });
  }

  /**
   * Whether all that these actions change is a revert of the last change, by the record of their run.
   *
   * @param schematics - The files of the stack's schematics.
   */
  onlyReverts(record: Applied, actions: readonly Action[], schematics: readonly string[]): boolean {
    const all = editsIn(record);
    const run = lastRunOf(all);
    const edits = all.filter((edit) => edit.run === run);
    const areReverts = (some: readonly Edit[]) =>
      some.length > 0 && some.every(({ isRevert }) => isRevert);
    const isReverting = (action: Action) => {
      if (action.type === "upgrade")
        return (
          action.from === action.to &&
          areReverts(edits.filter(({ file }) => schematics.includes(file)))
        );
      const changes =
        action.type === "config" ? action.changes.filter(({ effect }) => effect === "now") : [];
      return pathsIn(changes).every((path) => areReverts(edits.filter(this.#editTest(path))));
    };
    return edits.some(({ isRevert }) => isRevert) && actions.every(isReverting);
  }

  /** Returns a test of whether an edit is at, above or below a path of a machine config. */
  #editTest(path: string): (edit: Edit) => boolean {
    const digests = prefixesOf(path.split(".")).map((each) => this.#digest(each));
    return ({ within = [] }) =>
      within.includes(digests.at(-1) ?? "") || digests.includes(within.at(-1) ?? "");
  }

  /** Whether all edits of a run are known here, or are the user's own. */
  #hasSeen({ commit, isCommitted, clone }: Edit): boolean {
    const succeeds = (...args: string[]) => runGit(this.#root, ...args).status === 0;
    if (isCommitted && succeeds("merge-base", "--is-ancestor", commit, "HEAD")) return true;
    // The user has discarded the edit, or has amended or dropped its commit.
    const isOnNoBranch = () => this.#git("for-each-ref", "--contains", commit).length === 0;
    return clone === this.#clone() && (!isCommitted || isOnNoBranch());
  }

  /** Lists the commits that have every version of a file since a time. */
  #commitsSince(time: number, file: string): string[] {
    const options = ["--full-history", `--max-age=${time}`];
    const commits = this.#git("rev-list", ...options, "HEAD", "--", `:(literal)${file}`);
    // The first commit of a shallow clone has no parent, which must not look like an absent file.
    const parents = commits.flatMap((commit) => this.#git("rev-parse", `${commit}^@`).slice(0, 1));
    return ["HEAD", ...commits, ...parents];
  }

  #valueOf({ file, key }: Pick<Edit, "file" | "key">): string {
    return this.#settings.get(file)?.get(key) ?? "";
  }

  #valueAt(commit: string, { file, key }: Pick<Edit, "file" | "key">): string {
    const name = `${commit}:./${file}`;
    // git prints nothing for a file that the commit lacks.
    const settings =
      this.#committed.get(name) ??
      this.#parse(file, runGit(this.#root, "cat-file", "blob", name).stdout);
    this.#committed.set(name, settings);
    return settings.get(key) ?? "";
  }

  #parse(file: string, text: string): Map<string, string> {
    const settings = new Map<string, string>();
    for (const document of text ? contentOf(file, text) : []) {
      const name = nameOf(document);
      const kind = stringsIn(valueAt(document, "kind"));
      for (const { path, keys, value } of settingsIn(document)) {
        const key = this.#digest([name, path]);
        settings.set(key, this.#digest(value));
        if (this.#patches.includes(file))
          this.#within.set(
            key,
            prefixesOf([...kind, ...keys]).map((each) => this.#digest(each)),
          );
      }
    }
    return settings;
  }

  #digest(value: unknown): string {
    const hmac = createHmac("sha256", this.#key).update(String(JSON.stringify(value)));
    return hmac.digest("base64url").slice(0, 8);
  }

  #clone(): string {
    const [folder] = this.#git("rev-parse", "--path-format=absolute", "--git-common-dir");
    return sha256(`${hostname()} ${folder}`).slice(0, 12);
  }

  #git(...args: string[]): string[] {
    return runGit(this.#root, ...args)
      .stdout.split("\n")
      .filter(Boolean);
  }
}

/**
 * Opens a checkout with the key of the stored record. A new record uses the aggregator CA's key,
 * which nothing can rotate. A record may also use the key of etcd's CA, and ends when that is rotated.
 */
export function openCheckout(
  root: string,
  inputs: Pick<InputFiles, "all" | "patches">,
  keys: { readonly aggregator: string; readonly etcd: string },
  stored: Applied | undefined,
): { checkout: Checkout; previous?: Applied } {
  const checkout = new Checkout(root, inputs, keys.aggregator);
  if (!stored || checkout.canRead(stored)) return { checkout, previous: stored };
  const withEtcdKey = new Checkout(root, inputs, keys.etcd);
  return withEtcdKey.canRead(stored) ? { checkout: withEtcdKey, previous: stored } : { checkout };
}

const lastRunOf = (edits: readonly Edit[]) =>
  edits.reduce((last, { run }) => Math.max(last, run), 0);

const editsIn = (applied: Applied | undefined) => (applied && unpack(applied.edits)) ?? [];

function refuseUndoing(
  { commit, isCommitted, operator }: Edit,
  files: readonly string[],
  isShallow: boolean,
): Finding {
  const source = isCommitted ? `the commit ${commit.slice(0, 10)}` : "uncommitted files";
  const message =
    `this run would undo changes to ${abbreviate(files)}. ${operator} has applied them from ` +
    `${source}, and this ${isShallow ? "shallow clone does not show" : "checkout has never had"} them`;
  const pull =
    `Update the checkout, as with git pull${isShallow ? " --unshallow" : ""}. ` +
    "If the changes are not pushed yet, wait for them.";
  return refusal("behind-checkout", oneLine(message), repair(pull));
}
