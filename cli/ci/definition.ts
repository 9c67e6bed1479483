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
      "Writes configuration files for other tools. For github, it writes workflows that check " +
        "a pull request and apply it after the merge. For renovate, it writes rules that update " +
        "Talos, Kubernetes and charts. For mise, it writes the versions of the tools. It never " +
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
    .description(
      "Runs the steps of a CI pipeline. Of these commands, only ci up changes the cluster.",
    )
    .helpCommand(false)
    .example("phoebe ci check /tmp/results --base main");

  ci.command("tools")
    .description("download and verify talosctl, kubectl, Helm and SOPS, and print their folder")
    .argument("<folder>", "the folder to put the tools in")
    .example("phoebe ci tools /tmp/tools")
    .runs(async () => (await load()).installTools);
  ci.command("check")
    .description("run validate --rebuild and render --diff, and fail if a run would be refused")
    .argument(...resultsArgument)
    .requiredOption("--base <commit>", "the commit that the pull request is based on")
    .example("phoebe ci check /tmp/results --base main")
    .runs(async () => (await load()).check);
  ci.command("preview")
    .description("run pulumi preview, which needs Pulumi's state and the cluster's secrets")
    .argument(...resultsArgument)
    .stackOption()
    .example("phoebe ci preview /tmp/results --stack home")
    .runs(async () => (await load()).preview);
  ci.command("comment")
    .description("print the results as Markdown")
    .argument(...resultsArgument)
    .option(
      "--pull-request <number>",
      "post the results on this GitHub pull request instead, using GITHUB_TOKEN",
    )
    .example("phoebe ci comment /tmp/results")
    .runs(async () => (await load()).comment);
  ci.command("merged")
    .description("find the merged pull request on GitHub, and download its saved plan")
    .argument(...resultsArgument)
    .option(
      "--workflow <file>",
      "the workflow whose preview saved the plan (default: do not download a plan)",
    )
    .option("--stack <name>", "the stack whose plan to download, if that workflow previews several")
    .option(
      "--resume <artifact>",
      "in a scheduled job, print due=false if the job in this artifact had the same files, and is not waiting",
    )
    .example("phoebe ci merged /tmp/results --workflow phoebe.yaml")
    .runs(async () => (await loadUp()).merged);
  ci.command("up")
    .description("run pulumi up without a prompt, and keep its etcd snapshots")
    .argument(...resultsArgument)
    .stackOption()
    .option(
      "--snapshots <place>",
      "where to keep the etcd snapshots (required). Specify a folder that outlasts the job, or " +
        "an age public key to encrypt the snapshots with",
    )
    .option(
      "--after <status>",
      "how the job of the stack in phoebe:follows has ended. After waiting, this job waits too " +
        "instead of failing",
    )
    .example("phoebe ci up /tmp/results --stack home --snapshots /mnt/backups")
    .runs(async () => (await loadUp()).up);
  ci.command("report")
    .description("print the outcome of ci up as Markdown")
    .argument(...resultsArgument)
    .option(
      "--pull-request <number>",
      "unless the run passed, post the outcome on this GitHub pull request instead, using " +
        "GITHUB_TOKEN",
    )
    .option("--stack <name>", "the stack that the report names (default: that of ci up)")
    .example("phoebe ci report /tmp/results")
    .runs(async () => (await loadUp()).report);
}
