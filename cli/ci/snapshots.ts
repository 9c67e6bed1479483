/** Makes the etcd snapshots of a CI job outlive the job. A snapshot holds every Secret. */

import {
  accessSync,
  constants,
  globSync,
  mkdirSync,
  mkdtempDisposableSync,
  realpathSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { isAbsolute, join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { argv } from "../../lib/clients/arguments.ts";
import { runProgram } from "../../lib/clients/process.ts";
import { commandLine } from "../../lib/util/command-line.ts";
import { UserError } from "../../lib/util/errors.ts";
import { findGitRoot, isInside } from "../../lib/util/git.ts";
import { docLink, projectRoot } from "../../lib/util/paths.ts";

const pollIntervalMs = 1000;

const refusal = (cause: string) =>
  new UserError(
    `Nothing was changed, because ${cause}.\nSet --snapshots (in the GitHub workflow, the ` +
      "variable UPGRADE_SNAPSHOTS) to the absolute path of a\nfolder that outlives the job, or to " +
      `an age public key.\nSee ${docLink("guides/ci.md#keep-the-etcd-snapshots")}`,
  );

/**
 * Calls `run` with the folder for its snapshots, and keeps the snapshots.
 *
 * @param place - A folder, or an age public key. With a key, each snapshot is encrypted to
 *   `<resultsFolder>/snapshots/<name>.sops`, and the unencrypted file is emptied at once.
 * @throws {UserError} Before `run`, if `place` is missing or cannot be used. After `run`, if a
 *   snapshot could not be encrypted.
 */
export async function keepSnapshots<T>(
  place: string | undefined,
  resultsFolder: string,
  run: (backupDir: string) => Promise<T>,
): Promise<T> {
  if (!place) throw refusal("no place is set for etcd's snapshots, and the job would lose them");
  if (place.startsWith("age1")) return encryptDuring(run, place, join(resultsFolder, "snapshots"));
  // The value is not quoted, because it may be a private key.
  if (!isAbsolute(place))
    throw refusal("the place for snapshots is neither an absolute path nor a public key");
  assertLastingFolder(place, resultsFolder);
  return run(place);
}

/** A missing folder is not created, because it may be on a volume that is not mounted. */
function assertLastingFolder(folder: string, resultsFolder: string): void {
  if (process.env.RUNNER_ENVIRONMENT === "github-hosted")
    throw refusal(`${folder} is on a runner that GitHub deletes after the job`);
  try {
    accessSync(`${folder}/.`, constants.W_OK);
  } catch {
    throw refusal(`${folder} is not a folder that the job can write to`);
  }
  const contains = (parent: string) => isInside(realpathSync(parent), realpathSync(folder));
  if (contains(findGitRoot(projectRoot)))
    throw refusal(`${folder} is in the checkout, which the next job cleans`);
  if (contains(resultsFolder)) throw refusal(`${folder} is among the results, which are published`);
}

/** Encrypts each snapshot as soon as it is complete, so that a cancelled job has it too. */
async function encryptDuring<T>(
  run: (backupDir: string) => Promise<T>,
  recipient: string,
  target: string,
): Promise<T> {
  // After SIGKILL, this folder may hold a snapshot that was being taken. GitHub empties RUNNER_TEMP.
  using backupDir = mkdtempDisposableSync(
    join(process.env.RUNNER_TEMP || tmpdir(), "phoebe-snapshots-"),
  );
  const encrypt = (name: string, output: string) => {
    // A .sops.yaml could add recipients, or exempt the content from encryption.
    const options = argv`--age ${recipient} --input-type binary --output-type json`;
    const args = argv`--config /dev/null encrypt ${options} --output ${output} ${join(backupDir.path, name)}`;
    return runProgram("sops", args, { timeout: 600 });
  };
  const encrypted = new Set<string>();
  const encryptNew = async () => {
    for (const name of globSync("*.db", { cwd: backupDir.path })) {
      if (encrypted.has(name)) continue;
      mkdirSync(target, { recursive: true });
      await encrypt(name, join(target, `${name}.sops`));
      encrypted.add(name);
      // Keep the empty file, because its name tells the later steps that a recent snapshot exists.
      truncateSync(join(backupDir.path, name));
    }
  };

  writeFileSync(join(backupDir.path, "sample"), "sample");
  await encrypt("sample", join(backupDir.path, "sample.sops")).catch((error: Error) => {
    throw refusal(`SOPS cannot encrypt snapshots: ${error.message}`);
  });

  const running = run(backupDir.path);
  const ended = Promise.allSettled([running]).then(() => true);
  // A failure must not end the command while Pulumi runs. The last attempt reports it.
  while (!(await Promise.race([ended, setTimeout(pollIntervalMs, false, { ref: false })])))
    await encryptNew().catch(() => {});
  await encryptNew().catch((error: Error) => {
    throw new UserError(
      `An etcd snapshot of this run is lost, because SOPS failed: ${error.message}\n` +
        `Take a new one with ${commandLine("backup")}.`,
    );
  });
  return await running;
}
