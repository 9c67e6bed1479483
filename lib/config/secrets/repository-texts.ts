/**
 * Finds out whether a project's git repository has a text. Only what git has committed is public.
 *
 * Texts are compared word by word, because talosctl and Helm quote, fold and combine what the files
 * say. A text with one unknown word is unknown, so a mismatch only hides a text.
 */
import { filterAttributesIn, findGitRoot, isInRepository, runGit } from "../../util/git.ts";
import { memoize } from "../../util/memoize.ts";

export type TextTest = (text: string) => boolean;

/** What a repository's files say. */
export interface RepositoryTexts {
  /** Whether the current commit, or a recent commit of any branch, has a text in a YAML file. */
  readonly isCommitted: TextTest;
  /** Whether the working tree has a text, in files that git neither ignores nor encrypts. */
  readonly isInWorkingTree: TextTest;
}

const wordsIn = (text: string) => text.split(/(?:\\[nrt]|[\s"'\\,=:/[\]{}])+/).filter(Boolean);

/** Words that are no secret, and that Talos or phoebe may have computed or respelled. */
const harmlessWord =
  /^(true|false|\d{1,3}|\d{1,5}([%KMGT]i?B?)|(\d{1,5}(m?s|m|h))+|v?\d+\.\d+\.\d+(-[a-z]{1,5}(\.\d+)?)?)$/;

/** phoebe computes a schematic's ID, which every plan may show. */
const schematicId = /(?<=installer(-secureboot)?\/)[\da-f]{64}/g;

/**
 * Returns a test of whether each word of a text is harmless, or in one of the sources. A source is
 * only read once the sources before it lack a word.
 */
export function hasWordsFrom(...sources: readonly (() => string)[]): TextTest {
  const wordsOf = memoize((read: () => string) => new Set(wordsIn(read())));
  const isKnown = (word: string) =>
    harmlessWord.test(word) || sources.some((source) => wordsOf(source).has(word));
  return (text) => wordsIn(text.replace(schematicId, "")).every(isKnown);
}

/** How many commits are searched for a text that the current commit lacks. */
const maxCommits = 200;

/**
 * Reads a repository on demand. If git fails, the repository has no texts.
 *
 * @param generated - What Talos and phoebe put into a config by themselves.
 */
export function repositoryTextsOf(root: string, generated: string): RepositoryTexts {
  // A text conversion could decrypt a file, as those of SOPS and git-crypt do.
  const git =
    (command: string, ...args: string[]) =>
    () =>
      runGit(findGitRoot(root), command, "--no-textconv", "--no-color", ...args).stdout;
  const grep = (...args: string[]) =>
    git("grep", "-h", "-I", "--no-line-number", "-e", "", ...args);
  const yaml = ["--", "*.yaml", "*.yml"];
  const history = git(
    "log",
    ...["--patch", "--unified=0", "--format=", "--no-ext-diff", "--no-show-signature"],
    ...["--output-indicator-old= ", "--output-indicator-new= ", `--max-count=${maxCommits}`],
    ...["HEAD", "--branches", "--remotes", ...yaml],
  );
  const ofTalos = () => generated;
  if (!isInRepository(root))
    return { isCommitted: hasWordsFrom(ofTalos), isInWorkingTree: () => true };
  const committed = grep("--recurse-submodules", "HEAD", ...yaml);
  const unignored =
    (...paths: string[]) =>
    () => {
      const filtered = filterAttributesIn(root).map((each) => `:(exclude,attr:${each})`);
      return grep("--no-recurse-submodules", "--untracked", ...paths, ...filtered)();
    };
  return {
    isCommitted: hasWordsFrom(ofTalos, committed, history),
    // A kustomization can read files of any type. The second source covers submodules.
    isInWorkingTree: hasWordsFrom(ofTalos, unignored(...yaml), committed, unignored("--", ".")),
  };
}
