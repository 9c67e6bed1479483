/** The lab's commands, with their options and help. Implementations load only when they run. */

import { collectPairs, PhoebeCommand } from "../cli/command.ts";

const load = () => import("./commands.ts");

class LabProgram extends PhoebeCommand {
  /** Adds the subcommand that runs when none is named. A mistyped one still gets a suggestion. */
  defaultCommand(name: string): PhoebeCommand {
    const fallback = this.command(name, { isDefault: true });
    this.hook("preSubcommand", (_, subcommand) => {
      const [word = name] = this.args;
      if (subcommand === fallback && word !== name && !word.startsWith("-")) this.unknownCommand();
    });
    return fallback;
  }
}

/** Builds the command tree without parsing anything. */
export function createLabProgram(): PhoebeCommand {
  const lab = new LabProgram("npm run lab --")
    .configureHelp({ showGlobalOptions: true })
    .description(
      "Runs a stack on simulated machines, with real etcd and Kubernetes control planes. It " +
        "needs Linux, and uses only addresses in 127.0.0.0/8.",
    )
    .helpCommand(false)
    .stackOption("the stack to run (default: lab, or the project's only stack)")
    .option("--dir <folder>", "a folder inside .lab, to run several labs (default: .lab)")
    .option(
      "--set <key=value>",
      "override a setting until the lab stops (repeatable)",
      collectPairs,
    )
    .option(
      "--hardware <hostname=model>",
      "a new machine's hardware: nuc, ryzen or rpi (repeatable)",
      collectPairs,
    )
    .option("--snapshot <file>", "start the cluster from an etcd snapshot")
    .option("--stand-ins", "do not use Pulumi's official plugins, until the lab is reset")
    .example("npm run lab")
    .example("npm run lab -- --stack home --set kubernetesVersion=v1.36.3");
  defineLifecycle(lab);
  defineUtilities(lab);
  return lab;
}

function defineLifecycle(lab: LabProgram): void {
  lab
    .defaultCommand("up")
    .description("start the lab and run phoebe up (the default)")
    .example("npm run lab -- up --stack home")
    .runs(async () => (await load()).up);
  lab
    .command("start")
    .description("start the machines without running Pulumi")
    .example("npm run lab -- start --hardware lab-k-work-01=rpi")
    .runs(async () => (await load()).start);
  lab
    .command("stop")
    .description("stop the lab, keeping its disks and state")
    .example("npm run lab -- stop")
    .runs(async () => (await load()).stop);
  lab
    .command("reset")
    .description("stop the lab and delete its simulated disks, snapshots and state")
    .example("npm run lab -- reset")
    .runs(async () => (await load()).labReset);
}

function defineUtilities(lab: PhoebeCommand): void {
  lab
    .command("shell")
    .description("open a shell in which phoebe, pulumi, kubectl and talosctl use the lab")
    .example("npm run lab -- shell")
    .example("echo kubectl get nodes | npm run lab -- shell")
    .runs(async () => (await load()).shell);
  lab
    .command("fault")
    .description("inject a fault into a machine, or clear it")
    .argument("[hostname]", "the node")
    .argument("[kind]", "the fault")
    .option("--list", "list the kinds of fault")
    .example("npm run lab -- fault lab-k-work-01 off")
    .runs(async () => (await load()).fault);
  lab
    .command("build")
    .description("only download or build the lab's tools")
    .argument("[kubernetes]", "get only this version of Kubernetes")
    .option("--all", "include every version of Kubernetes and Helm that the tests use")
    .example("npm run lab -- build")
    .runs(async () => (await load()).build);
  lab
    .command("sync", { hidden: true })
    .description("update a running lab after its stack was edited")
    .example("npm run lab -- sync")
    .runs(async () => (await load()).sync);
}
