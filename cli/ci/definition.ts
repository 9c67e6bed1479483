/** `phoebe ci` and `phoebe integrate`, with their options and help. */

import { Argument } from "commander";
import type { PhoebeCommand } from "../command.ts";
import { integrations } from "../integrations.ts";

/** Adds `integrate` to the program. */
export function defineIntegrate(program: PhoebeCommand): void {
  program
    .command("integrate")
    .summary("write GitHub workflows, Renovate rules or mise pins")
    .description(
      "Writes workflows that check a pull request and apply it after its merge (github), update " +
        "rules for Talos, Kubernetes and charts (renovate), or tool versions (mise). It never " +
        "changes an existing file.",
    )
    .addArgument(new Argument("<tools...>", "what to configure").choices(integrations))
    .example("phoebe integrate github renovate mise")
    .runs(async () => (await import("../integrate.ts")).integrate);
}

const load = () => import("./command.ts");
const loadUp = () => import("./up.ts");
const resultsArgument = ["<results>", "the folder of result files"] as const;

/** Adds `ci` and its subcommands to the program. */
export function defineCi(program: PhoebeCommand): void {
  const ci = program
    .command("ci")
    .summary("check and apply a pull request in any CI system")
    .description("Runs the steps of a pipeline. Only ci up changes the cluster.")
    .helpCommand(false)
    .example("phoebe ci check /tmp/results --base main");

  ci.command("tools")
    .description("download and verify talosctl, kubectl, Helm and SOPS, and print their folder")
    .argument("<folder>", "where to put them")
    .example("phoebe ci tools /tmp/tools")
    .runs(async () => (await load()).installTools);
  ci.command("check")
    .description("run validate --rebuild and render --diff, without credentials")
    .argument(...resultsArgument)
    .requiredOption("--base <commit>", "the commit that the pull request is based on")
    .example("phoebe ci check /tmp/results --base main")
    .runs(async () => (await load()).check);
  ci.command("preview")
    .description("run pulumi preview, which needs the state and the cluster's secrets")
    .argument(...resultsArgument)
    .stackOption()
    .example("phoebe ci preview /tmp/results --stack home")
    .runs(async () => (await load()).preview);
  ci.command("comment")
    .description("print the results as Markdown")
    .argument(...resultsArgument)
    .option("--pull-request <number>", "post them on GitHub instead, using GITHUB_TOKEN")
    .example("phoebe ci comment /tmp/results")
    .runs(async () => (await load()).comment);
  ci.command("merged")
    .description("find the merged pull request on GitHub, and download its saved plan")
    .argument(...resultsArgument)
    .option("--workflow <file>", "the workflow whose preview has saved the plan (default: no plan)")
    .example("phoebe ci merged /tmp/results --workflow phoebe.yaml")
    .runs(async () => (await loadUp()).merged);
  ci.command("up")
    .description("run pulumi up without a prompt, and keep its etcd snapshots")
    .argument(...resultsArgument)
    .stackOption()
    .option(
      "--snapshots <place>",
      "required: a folder that outlives the job, or an age public key to encrypt them for",
    )
    .example("phoebe ci up /tmp/results --stack home --snapshots /mnt/backups")
    .runs(async () => (await loadUp()).up);
  ci.command("report")
    .description("print how ci up has ended, as Markdown")
    .argument(...resultsArgument)
    .option("--pull-request <number>", "post a failure on GitHub instead, using GITHUB_TOKEN")
    .example("phoebe ci report /tmp/results")
    .runs(async () => (await loadUp()).report);
}
