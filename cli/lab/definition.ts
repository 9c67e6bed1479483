/** The subcommands of `phoebe lab`, with their options and help. */
import { collectPairs, type PhoebeCommand } from "../command.ts";

const load = () => import("./command.ts");

/** Adds `lab` and its subcommands to the program. */
export function defineLab(program: PhoebeCommand): void {
  const lab = program
    .command("lab")
    .summary("run a simulated cluster on this computer")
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
    .example("phoebe lab")
    .example("phoebe lab --stack home --set kubernetesVersion=v1.36.3");
  defineLifecycle(lab);
  defineUtilities(lab);
}

function defineLifecycle(lab: PhoebeCommand): void {
  lab
    .defaultCommand("up")
    .description("start the lab and run pulumi up (the default)")
    .example("phoebe lab up --stack home")
    .runs(async () => (await load()).up);
  lab
    .command("start")
    .description("start the machines without running Pulumi")
    .example("phoebe lab start --hardware lab-k-work-01=rpi")
    .runs(async () => (await load()).start);
  lab
    .command("stop")
    .description("stop the lab, keeping its disks and state")
    .example("phoebe lab stop")
    .runs(async () => (await load()).stop);
  lab
    .command("reset")
    .description("stop the lab and delete its simulated disks, snapshots and state")
    .example("phoebe lab reset")
    .runs(async () => (await load()).labReset);
}

function defineUtilities(lab: PhoebeCommand): void {
  lab
    .command("env")
    .description("print shell commands that point phoebe, pulumi, kubectl and talosctl at the lab")
    .example('eval "$(phoebe lab env)"')
    .runs(async () => (await load()).env);
  lab
    .command("fault")
    .description("inject a fault into a machine, or clear it")
    .argument("[hostname]", "the node")
    .argument("[kind]", "the fault")
    .option("--list", "list the kinds of fault")
    .example("phoebe lab fault lab-k-work-01 off")
    .runs(async () => (await load()).fault);
  lab
    .command("build")
    .description("only download or build the lab's tools")
    .argument("[kubernetes]", "get only this version of Kubernetes")
    .option("--all", "include every version of Kubernetes and Helm that the tests use")
    .example("phoebe lab build")
    .runs(async () => (await load()).build);
  lab
    .command("sync", { hidden: true })
    .description("update a running lab after its stack was edited")
    .example("phoebe lab sync")
    .runs(async () => (await load()).sync);
}
