/** Formats the results of the pull request checks. */

import { formatPlan, formatRefusals } from "../../lib/rollout/format/plan.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import { type NodeDiff, nodeDiffsSchema } from "../config-edits.ts";
import { codeBlock, maxLength, plainName } from "./code-block.ts";
import { groupDiff, summarizeDiff } from "./config-diff.ts";
import { summarizeReleases } from "./release-diff.ts";

const notice =
  "This pull request's own code produced these results. Approve it, or a job, only after " +
  "reading **Files changed**.";

/** The files of a results folder, in the order of the comment. */
export const sections = [
  { file: "plan.json", title: "Plan", language: "" },
  { file: "render.txt", title: "Machine configs", language: "diff" },
  { file: "releases.txt", title: "Releases", language: "" },
  { file: "validation.txt", title: "Validation", language: "" },
  { file: "preview.txt", title: "Preview", language: "diff" },
] as const;

/** The name of a file in a results folder. */
export type ResultFile = (typeof sections)[number]["file"];

/** The differences of the machine configs. `render.txt` has only the warnings and errors. */
export const diffFile = "config-diff.json";

/** The releases that differ, for the heading. It is absent if none does. */
export const releaseDiffFile = "release-diff.json";

const icons = { failed: "❌", "did not finish": "❌", unchecked: "⚠️", passed: "✅" };

/** How a check ended. It is saved beside the check's output, in `<file>.status`. */
export type Status = keyof typeof icons;

/** The contents of a results folder, by file name. */
export type Results = Partial<
  Record<ResultFile | `${ResultFile}.status` | typeof diffFile | typeof releaseDiffFile, string>
>;

/** Every pull request gets these checks, so the lack of one is not a pass. */
const required: readonly ResultFile[] = ["render.txt", "validation.txt"];

interface Section {
  readonly file: ResultFile;
  readonly title: string;
  readonly language: string;
  readonly status: Status;
  readonly text?: string;
}

/**
 * Returns Markdown: the verdict, then each result. The results are untrusted, so they appear only
 * inside code blocks, except for counts, and validated names and version numbers.
 *
 * @param previews - The results of `ci preview` by stack, in a project with several stacks.
 */
export function formatComment(
  results: Results,
  runUrl?: string,
  previews: ReadonlyMap<string, Results> = new Map(),
): string {
  const all = sections.flatMap((section) => [
    ...[...previews].flatMap(([stack, own]) => {
      const found = !required.includes(section.file) && readSection(section, own);
      return found ? { ...found, title: `${found.title} of ${plainName(stack)}` } : [];
    }),
    ...[readSection(section, results) ?? []].flat(),
  ]);
  const shown = all.filter(({ text }) => text !== undefined);
  const parts = shown.map((section) => formatSection(section, maxLength / shown.length));
  const verdict =
    shown.length > 0 ? formatVerdict(all, results) : "❌ The checks produced no results";
  const footer = `<sub>${notice}${runUrl ? ` [Full log](${runUrl})` : ""}</sub>`;
  return [`### ${verdict}\n`, ...parts, footer].join("\n");
}

function readSection(section: (typeof sections)[number], results: Results): Section | undefined {
  const { file } = section;
  const [output, saved] = [results[file]?.trimEnd(), results[`${file}.status`]];
  if (output === undefined && saved === undefined && !required.includes(file)) return undefined;
  if (file === "plan.json") return { ...section, ...describePlan(output ?? "") };

  const status = saved && Object.hasOwn(icons, saved) ? (saved as Status) : "did not finish";
  const text = output && (file === "preview.txt" ? output : wrap(output));
  if (file !== "render.txt" || status !== "passed") return { ...section, status, text };

  const nodes = readDiff(results);
  const diff = nodes ? groupDiff(nodes) : "The differences cannot be read. See the log.";
  return {
    ...section,
    status: nodes ? status : "unchecked",
    text: text ? `${text}\n\n${diff}` : diff,
  };
}

/**
 * Returns the differences of the machine configs, or undefined if they are missing or malformed.
 */
function readDiff(results: Results): NodeDiff[] | undefined {
  try {
    return nodeDiffsSchema.parse(JSON.parse(results[diffFile] ?? ""));
  } catch {
    return undefined;
  }
}

/** Breaks long lines at spaces, because a code block would scroll instead. */
const wrap = (text: string) =>
  text.replace(/^.{101,}$/gm, (line) => line.replace(/(?=.{93})(.{40,92}) /g, "$1\n    "));

function formatVerdict(all: readonly Section[], results: Results): string {
  const nodes = readDiff(results);
  const releases = summarizeReleases(results[releaseDiffFile]);
  const mentionsNodes = nodes && (nodes.length > 0 || releases.length === 0);
  const changes = [...(mentionsNodes ? summarizeDiff(nodes) : []), ...releases];
  const worst = (Object.keys(icons) as Status[]).find((status) =>
    all.some((section) => section.status === status),
  ) as Status;
  const titles = all.filter(({ status }) => status === worst).map(({ title }) => title);
  const names = new Intl.ListFormat("en").format(titles);
  const phrases = {
    failed: [`${names} failed`, ...changes],
    "did not finish": [`${names} did not finish`, ...changes],
    unchecked: [...changes, `${names} could not be checked`],
    passed: [...changes, "all checks pass"],
  };
  return `${icons[worst]} ${phrases[worst].join("; ")}`;
}

/** What changes on the nodes and what failed is open. The rest is folded. */
function formatSection({ file, title, language, status, text = "" }: Section, limit: number) {
  const isChange = file === "plan.json" || file === "render.txt";
  const open = isChange || status === "failed" ? " open" : "";
  const warnings = /^ *warning:/im.test(text) ? ", with warnings" : "";
  const summary =
    isChange && status === "passed"
      ? `<b>${title}</b>`
      : `${icons[status]} <b>${title}</b>: ${status}${warnings}`;
  const block = codeBlock(text, language, limit);
  return `<details${open}><summary>${summary}</summary>\n\n${block}\n</details>\n`;
}

/**
 * Formats `plan.json` as text, and tolerates an unreadable plan. A pull request may update phoebe
 * to a plan format that the base branch cannot read.
 */
function describePlan(json: string): { status: Status; text: string } {
  try {
    const plan = JSON.parse(json) as Plan;
    if (plan.prevented.refusals.length > 0)
      return { status: "failed", text: formatRefusals(plan.prevented.refusals) };
    const status = plan.prevented.blocked.length > 0 ? "failed" : "passed";
    return { status, text: formatPlan(plan).join("\n") || "No node changes." };
  } catch {
    return { status: "unchecked", text: "The plan cannot be read. See the preview below." };
  }
}
