/**
 * Keeps a checkout that is behind from undoing a colleague's work.
 *
 * Each run records its commit, and which run has given each setting its value. A later run is refused
 * if it changes a setting, although its checkout lacks the commit that has set it and has never had
 * the applied value. Contents are compared too, because a squash merge and a rebase replace the
 * commit. After `git revert`, the history has the applied value.
 *
 * A file that git ignores has no history. Another clone's copy is old if it was saved before the
 * applied copy, or if it has a value that a run has replaced.
 */

import { createHmac } from "node:crypto";
import { realpathSync, statSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { deflateRawSync, inflateRawSync } from "node:zlib";
import { z } from "zod";
import { type Finding, refusal } from "../../rollout/model/finding.ts";
import { type Action, impactOf, type ShownChange } from "../../rollout/model/plan.ts";
import { repair } from "../../rollout/stop/remedy.ts";
import { listFiles, listFilteredFiles, runGit } from "../../util/git.ts";
import { oneLine } from "../../util/lines.ts";
import { exists } from "../../util/reader.ts";
import { parseJson } from "../../util/stored.ts";
import { abbreviate, sha256 } from "../../util/strings.ts";
import { isMapping, stringsIn, valueAt } from "../../util/values.ts";
import { packedHistory } from "./history.ts";
import { contentOf, type InputFiles, readInput } from "./inputs.ts";
import type { RecordKind } from "./state.ts";

/** Who has applied which commit. */
const authorSchema = z.object({
  /** The checkout's commit, and its time in seconds since the Unix epoch. */
  commit: z.string().regex(/^[0-9a-f]+$/),
  time: z.number(),
  operator: z.string(),
  /** Identifies the clone. */
  clone: z.string(),
});

/** The last edit of one setting. `key` and the values are digests, and "" is an absent value. */
const editSchema = authorSchema.extend({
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
  /** False if only the working tree had the value. */
  isCommitted: z.boolean(),
  /** If only the working tree had the value: when its file was saved. */
  savedAt: z.number().optional(),
  isIgnored: z.boolean().optional(),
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

const pack = (edits: readonly Edit[]) => deflateRawSync(JSON.stringify(edits)).toString("base64");

const appliedSchema = z.object({
  /** The edits are packed into one string, which Pulumi's diff does not spell out. */
  edits: z.string().refine((packed) => unpack(packed)),
  /** The last run. `ancestors` has its newest commits, abbreviated, and separated by spaces. */
  last: authorSchema.extend({ ancestors: z.string() }).optional(),
  /** For `phoebe:follows`: the runs that have begun since the last successful one, and that one. */
  attempts: packedHistory.optional(),
  /** The workloads whose restart the last run has left for a maintenance window. */
  waiting: z.array(z.string()).optional(),
});
/** What runs have begun to apply. */
export type Applied = z.infer<typeof appliedSchema>;

export const appliedFormat = { version: 2, schema: appliedSchema };
export const appliedRecord: RecordKind<Applied> = {
  type: "phoebe:index:Applied",
  format: appliedFormat,
};

/** The record of a project without a commit. */
export const nothingApplied: Applied = { edits: pack([]) };

/** The commit of the last run that had work, and the files that were applied with further edits. */
export interface LastApplied {
  readonly commit: string;
  readonly uncommitted: readonly string[];
}

/** Returns what the last run has applied. In format 1, only the edits have its commit. */
export function lastAppliedIn(applied: Applied | undefined): LastApplied | undefined {
  const edits = editsIn(applied);
  const last = lastRunOf(edits);
  const commit = applied?.last?.commit ?? edits.find(({ run }) => run === last)?.commit;
  if (!commit) return undefined;
  const own = edits.filter(
    (edit) => edit.commit === commit && !edit.isCommitted && !edit.isIgnored,
  );
  return { commit, uncommitted: [...new Set(own.map(({ file }) => file))] };
}

const maxEarlierValues = 8;
const maxAncestors = 100;
const abbreviated = (commit: string) => commit.slice(0, 10);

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
  readonly #ignored: readonly string[];
  /** The files that git stores encrypted. */
  readonly #filtered: readonly string[];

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
    const paths = files.map((file) => `:(literal)${file}`);
    const list = (...options: string[]) =>
      files.length > 0 ? listFiles(root, ...options, "--exclude-standard", "--", ...paths) : [];
    this.#ignored = list("--others", "--ignored");
    // The files of a submodule are in neither list, and their history is not this repository's.
    const known = new Set([...list("--cached", "--others"), ...this.#ignored]);
    const own = files.filter((file) => known.has(file));
    const filtered = new Set(listFilteredFiles(root));
    this.#filtered = own.filter((file) => filtered.has(realpathSync.native(join(root, file))));
    this.#settings = new Map(own.map((file) => [file, this.#parse(file, readInput(root, file))]));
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
    const [commit = "", time] = this.#git("log", "-1", "--no-show-signature", "--format=%H%n%ct");
    const author = { commit, time: Number(time), operator, clone: this.#clone() };
    const run = previous ? lastRunOf(editsIn(previous)) + 1 : 0;
    const changed = new Set<string>();
    for (const { file, key } of [...old, ...this.#listSettings()]) {
      const last = edits.get(`${key} ${file}`);
      const { value: before = "", earlier = [], within } = last ?? {};
      const value = this.#valueOf({ file, key });
      if (value === before) continue;
      changed.add(file);
      const isIgnored = this.#settings.has(file) ? this.#ignored.includes(file) : last?.isIgnored;
      const isCommitted = !isIgnored && this.#valueAt("HEAD", { file, key }) === value;
      edits.set(`${key} ${file}`, {
        file,
        key,
        value,
        ...author,
        run,
        isRevert: run > 1 && last?.run === run - 1 && !last.isRevert && value === earlier[0],
        within: within ?? this.#within.get(key),
        earlier: [...new Set([before, ...earlier])].slice(0, maxEarlierValues),
        isCommitted,
        ...(!isCommitted && { savedAt: this.#savedAt(file), isIgnored }),
      });
    }
    const ancestors = this.#git("rev-list", "--topo-order", `--max-count=${maxAncestors}`, "HEAD");
    const isKnown = previous?.last?.commit === commit;
    const record = {
      edits: previous && changed.size === 0 ? previous.edits : pack([...edits.values()]),
      last: isKnown
        ? previous.last
        : { ...author, ancestors: ancestors.map(abbreviated).join(" ") },
    };
    return { record, changed: [...changed] };
  }

  /**
   * Refuses to change the applied settings that this checkout has never had.
   *
   * @param changedPaths - The result of `listChangedPaths`. The edit of a patch counts only if the
   *   plan changes its setting, because the run that recorded the edit may have rolled it back.
   */
  findUndone(applied: Applied | undefined, changedPaths?: readonly string[]): Finding[] {
    const changes = [...new Set(changedPaths)].map((path) => this.#editTest(path));
    const isInPlan = (edit: Edit) =>
      !edit.within || !changedPaths || changes.some((isAt) => isAt(edit));
    const hasMoved = ({ key, value }: Edit) =>
      [...this.#settings.values()].some((each) => each.get(key) === value);
    const base = this.#findBase(applied);
    const differing = [...editsIn(applied), ...this.#listAbsent(applied, base)].filter(
      (edit) => this.#valueOf(edit) !== edit.value && isInPlan(edit) && !hasMoved(edit),
    );
    const byRun = (edits: readonly Edit[]) => [
      ...Map.groupBy(edits, (edit) =>
        [edit.commit, edit.isCommitted, edit.isIgnored, edit.clone].join(),
      ).values(),
    ];
    const unseen = byRun(differing).flatMap((edits) => {
      if (!this.#hasSeen(edits[0] as Edit)) return edits;
      // A commit that was never applied may have changed a setting, and a later one changed it back.
      const last = base && applied?.last && { ...applied.last, isCommitted: true };
      if (!last || this.#hasSeen(last)) return [];
      return edits.filter(({ isCommitted }) => isCommitted).map((edit) => ({ ...edit, ...last }));
    });
    const undone = [...Map.groupBy(unseen, ({ file, time }) => `${time} ${file}`).values()].flatMap(
      (edits) => this.#selectUndone(edits, base),
    );
    const isShallow = () => this.#git("rev-parse", "--is-shallow-repository")[0] === "true";
    return byRun(undone).map((edits) =>
      refuseUndoing(edits[0] as Edit, [...new Set(edits.map(({ file }) => file))], isShallow()),
    );
  }

  /** Returns the newest commit that this checkout shares with the last run, if the record shows it. */
  #findBase(applied: Applied | undefined): string | undefined {
    if (!applied?.last) return undefined;
    const commits = this.#git("rev-list", `--max-count=${10 * maxAncestors}`, "HEAD");
    const own = new Map(commits.map((commit) => [abbreviated(commit), commit]));
    return applied.last.ancestors
      .split(" ")
      .map((commit) => own.get(commit))
      .find(Boolean);
  }

  /** Returns an edit for each setting that the last run lacked, and that no run has applied. */
  #listAbsent(applied: Applied | undefined, base: string | undefined): Edit[] {
    if (!applied?.last || !base || base === applied.last.commit) return [];
    const edits = editsIn(applied);
    const recorded = new Set(edits.flatMap(({ file, key }) => [file, `${key} ${file}`]));
    // With commits of its own, the checkout may have begun to use a file that was there before.
    const isOnlyBehind = base === this.#git("rev-parse", "HEAD")[0];
    const absent = { ...applied.last, value: "", earlier: [], run: 0, isRevert: false };
    return this.#listSettings()
      .filter(({ file, key }) => !recorded.has(`${key} ${file}`) && !this.#ignored.includes(file))
      .filter(({ file }) => isOnlyBehind || recorded.has(file))
      .map((each) => ({
        ...absent,
        ...each,
        within: this.#within.get(each.key),
        isCommitted: true,
      }));
  }

  /** Selects those unseen edits of one file and time that this checkout has not replaced on purpose. */
  #selectUndone(edits: readonly Edit[], base: string | undefined): Edit[] {
    const { file, time } = edits[0] as Edit;
    const commits = this.#commitsSince(base ?? time, file);
    return edits.filter((edit) => {
      if (edit.isIgnored) {
        const isOlder = (this.#savedAt(file) ?? 0) < (edit.savedAt ?? 0);
        return isOlder || edit.earlier.includes(this.#valueOf(edit));
      }
      const hasHad = commits.some((each) => this.#valueAt(each, edit) === edit.value);
      return !hasHad && (this.#awaitsMerge(edit) || !this.#isSuperseded(edit));
    });
  }

  /** Whether branches have an edit, and none of them has changed it again, as with a hotfix. */
  #awaitsMerge(edit: Edit): boolean {
    if (!edit.isCommitted) return false;
    const options = ["--format=%(objectname)", "--contains", edit.commit];
    const tips = this.#git("for-each-ref", ...options, "refs/heads", "refs/remotes");
    return tips.length > 0 && tips.every((tip) => this.#valueAt(tip, edit) === edit.value);
  }

  /**
   * Whether the default branch has given a setting this checkout's value after an edit was made. No
   * pull would bring that edit: its branch has changed the setting again, and was then squashed.
   */
  #isSuperseded(edit: Edit): boolean {
    const branches = ["HEAD", "main", "master"].map((name) => `refs/remotes/origin/${name}`);
    const [branch] =
      this.#git("remote").length === 0
        ? ["HEAD"]
        : this.#git("for-each-ref", "--format=%(objectname)", ...branches);
    const [shared] = branch ? this.#git("merge-base", "HEAD", branch) : [];
    if (!shared) return false;
    const since = `--max-age=${(edit.savedAt ?? edit.time) + 1}`;
    const value = this.#valueOf(edit);
    return this.#git("rev-list", since, shared, "--", `:(literal)${edit.file}`).some((commit) => {
      const [parent] = this.#git("rev-parse", `${commit}^@`);
      return (
        parent && this.#valueAt(commit, edit) === value && this.#valueAt(parent, edit) !== value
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
      const ofSchematics = edits.filter(({ file }) => schematics.includes(file));
      if (action.type === "upgrade" && (action.from !== action.to || !areReverts(ofSchematics)))
        return false;
      const changes = ("changes" in action ? (action.changes ?? []) : []).filter(
        ({ effect }) => effect === "now" || effect === "after-nodes",
      );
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
  #hasSeen({
    commit,
    isCommitted,
    clone,
  }: Pick<Edit, "commit" | "isCommitted" | "clone">): boolean {
    const succeeds = (...args: string[]) => runGit(this.#root, ...args).status === 0;
    if (isCommitted && succeeds("merge-base", "--is-ancestor", commit, "HEAD")) return true;
    // The user has discarded the edit, or has amended or dropped its commit.
    const isOnNoBranch = () => this.#git("for-each-ref", "--contains", commit).length === 0;
    return clone === this.#clone() && (!isCommitted || (isOnNoBranch() && this.#hasMade(commit)));
  }

  /** Whether this clone has made a commit. It loses a fetched one through someone's force push. */
  #hasMade(commit: string): boolean {
    const making =
      /^\w+ (commit|revert|cherry-pick|am)\b|^[^:]*\((pick|reword|squash|fixup|edit|continue)\):|^[^:]*: Merge made/;
    return this.#git("reflog", "show", "--all", "--no-show-signature", "--format=%H %gs").some(
      (line) => line.startsWith(commit) && making.test(line),
    );
  }

  /** Lists the commits that have every version of a file since a commit or a time. */
  #commitsSince(start: string | number, file: string): string[] {
    const options = [
      "--full-history",
      typeof start === "string" ? `^${start}` : `--max-age=${start}`,
    ];
    const commits = this.#git("rev-list", ...options, "HEAD", "--", `:(literal)${file}`);
    // The first commit of a shallow clone has no parent, which must not look like an absent file.
    const parents = commits.flatMap((commit) => this.#git("rev-parse", `${commit}^@`).slice(0, 1));
    return ["HEAD", ...commits, ...(typeof start === "string" ? [start] : parents)];
  }

  #listSettings(): Pick<Edit, "file" | "key">[] {
    return [...this.#settings].flatMap(([file, settings]) =>
      [...settings.keys()].map((key) => ({ file, key })),
    );
  }

  /** In seconds since the Unix epoch. Undefined if the file does not exist. */
  #savedAt(file: string): number | undefined {
    const stats = statSync(join(this.#root, file), { throwIfNoEntry: false });
    return stats && Math.floor(stats.mtimeMs / 1000);
  }

  #valueOf({ file, key }: Pick<Edit, "file" | "key">): string {
    return this.#settings.get(file)?.get(key) ?? "";
  }

  #valueAt(commit: string, { file, key }: Pick<Edit, "file" | "key">): string {
    const name = `${commit}:./${file}`;
    const form = this.#filtered.includes(file) ? "--filters" : "blob";
    // git prints nothing for a file that the commit lacks.
    const settings =
      this.#committed.get(name) ??
      this.#parse(file, runGit(this.#root, "cat-file", form, name).stdout);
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

/**
 * Selects the workloads whose restart only takes back the last change of the manifests. A workload
 * that was already waiting has an earlier edit, which is no revert.
 *
 * @param record - The record of the run that would restart them.
 */
export function selectReverted(
  restarted: readonly string[],
  record: Applied,
  previous: Applied | undefined,
  isManifest: (file: string) => boolean,
): string[] {
  const all = editsIn(record);
  const last = lastRunOf(all);
  const edits = all.filter(({ run, file }) => run === last && isManifest(file));
  if (edits.length === 0 || !edits.every(({ isRevert }) => isRevert)) return [];
  return restarted.filter((name) => !previous?.waiting?.includes(name));
}

const lastRunOf = (edits: readonly Edit[]) =>
  edits.reduce((last, { run }) => Math.max(last, run), 0);

const editsIn = (applied: Applied | undefined) => (applied && unpack(applied.edits)) ?? [];

function refuseUndoing(
  { commit, isCommitted, isIgnored, operator }: Edit,
  files: readonly string[],
  isShallow: boolean,
): Finding {
  if (isIgnored) {
    const message =
      `this run would undo changes to ${abbreviate(files)}, which git ignores. ${operator} has ` +
      "applied them from another copy, and this checkout's copy is older";
    const copy = repair("Get the applied copy, and make your own edits in it.");
    return refusal("behind-checkout", oneLine(message), copy);
  }
  const source = isCommitted ? `the commit ${abbreviated(commit)}` : "uncommitted files";
  const message =
    `this run would undo changes to ${abbreviate(files)}. ${operator} has applied them from ` +
    `${source}, and this ${isShallow ? "shallow clone does not show" : "checkout has never had"} them`;
  const pull =
    `Update the checkout, as with git pull${isShallow ? " --unshallow" : ""}. ` +
    "If the changes are not pushed or merged yet, wait for that.";
  return refusal("behind-checkout", oneLine(message), repair(pull));
}
