/** `npm run lab`: a cluster of simulated machines on this computer, brought up by the same program that runs on hardware. */
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join, relative, resolve } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { Command } from "commander";
import { runCommand } from "../cli/run-command.ts";
import { writeWhole } from "../config/charts.ts";
import { UserError } from "../config/errors.ts";
import { isRunning, machinesOf, order, startMachines } from "./control.ts";
import {
  environment,
  foreign,
  initStack,
  outputs,
  preparePrograms,
  up,
  writeCommand,
} from "./pulumi.ts";
import {
  buyMachines,
  deriveStack,
  type Lab,
  makeSecrets,
  packCharts,
  writeSecret,
} from "./stack.ts";
import {
  buildMachines,
  cache,
  ensure,
  kubernetes,
  kubernetesVersions,
  lock,
  machines,
  root,
  say,
  step,
} from "./tools.ts";

interface Options {
  readonly stack?: string;
  readonly dir?: string;
  readonly set?: readonly string[];
  readonly hardware?: readonly string[];
  readonly snapshot?: string;
}

// Only this program downloads: what it starts speaks to the lab.
delete process.env.NODE_USE_ENV_PROXY;
// In a lab's shell, too, it reads the owner's secrets when it has their snapshot.
delete process.env.PHOEBE_LAB;

const collect = (value: string, before: readonly string[] = []) => [...before, value];

const program = new Command("npm run lab --")
  .showHelpAfterError()
  .description(
    "Brings a cluster of simulated machines up on this computer, with the same program\nthat runs on hardware. It changes nothing outside this folder and 127.0.0.0/8.",
  )
  .option(
    "--stack <stack>",
    "whose Pulumi.<stack>.yaml is brought up, its addresses moved to 127.0.0.0/8 (default: lab)",
  )
  .option(
    "--dir <folder>",
    "the lab's folder: another one, below .lab, is another lab (default: .lab)",
  )
  .option(
    "--set <key=value>",
    "configuration of the stack in this lab, until it is stopped",
    collect,
  )
  .option("--hardware <hostname=name>", "what a new machine is made of: nuc, ryzen or rpi", collect)
  .option(
    "--snapshot <file>",
    "a snapshot of etcd that the lab's cluster begins with, such as one in backups/",
  )
  .addHelpText(
    "after",
    "\nFor example:\n  npm run lab -- --stack phoebe --set kubernetesVersion=v1.36.3\n  npm run lab -- fault lab-k-work-01 off",
  );

const options = () => program.opts<Options>();
const folder = () => {
  const named = resolve(process.env.INIT_CWD ?? "", options().dir ?? join(root, ".lab"));
  // A reset deletes what is there.
  if (relative(join(root, ".lab"), named).startsWith(".."))
    throw new UserError(`--dir ${named}: a lab's folder is .lab, or one in it.`);
  return named;
};
const isDefault = () => folder() === join(root, ".lab");
const evalLine = () =>
  `eval "$(npm run --silent lab -- env${isDefault() ? "" : ` --dir ${folder()}`})"`;
const resetLine = () => `npm run lab -- reset${isDefault() ? "" : ` --dir ${folder()}`}`;
const pairs = (texts: readonly string[] = [], what: string) =>
  Object.fromEntries(
    texts.map((one) => {
      const [, key = "", value = ""] = /^(?:phoebe:)?([^=]+)=(.*)$/s.exec(one) ?? [];
      if (!key) throw new UserError(`${one}: write ${what}`);
      return [key, value];
    }),
  );

program
  .command("up", { isDefault: true })
  .description("starts the lab and runs `pulumi up`; so does no command at all")
  .action(() =>
    runCommand(async () => {
      const { release, restored, stack, endpoint } = await start();
      const code = await up(folder(), stack);
      release();
      if (code !== 0) {
        say(
          `\npulumi up of the stack ${stack} failed. To look into it, in this shell:\n  ${evalLine()}`,
        );
        say(`To begin with empty machines:\n  ${resetLine()}`);
        return code;
      }
      for (const [name, value] of Object.entries(await outputs(folder(), stack)))
        if (/^(kube|talos)config$/.test(name))
          writeSecret(join(folder(), `${name}.${stack}`), value);
      await awaitEndpoint(endpoint);
      console.log(`\nThe stack ${stack} is up.\n${restored}`);
      const { status } = spawnSync("phoebe", ["status"], {
        cwd: root,
        env: { ...process.env, ...environment(folder(), stack) },
        stdio: "inherit",
      });
      const shell = process.env.PULUMI_OPTION_STACK;
      const use =
        shell && shell !== stack
          ? `This shell still uses the stack ${shell}. To use this one in it:`
          : "To use pulumi, kubectl and talosctl with this lab, in this shell:";
      console.log(
        `\n${use}\n  ${evalLine()}\nTo stop the lab:\n  npm run lab:stop${isDefault() ? "" : ` -- --dir ${folder()}`}`,
      );
      return status ?? 1;
    }),
  );

program
  .command("start")
  .description("starts the lab without running Pulumi: new machines wait in maintenance mode")
  .action(() =>
    runCommand(async () => {
      const { release, restored, endpoint } = await start();
      release();
      const found = await machinesOf(folder());
      const waiting = found
        .filter(({ configured, stage }) => !configured && stage !== "off")
        .map(({ address }) => address);
      console.log(
        `\n${restored}To use pulumi, kubectl and talosctl with this lab, in this shell:\n  ${evalLine()}`,
      );
      if (waiting.length === 0) return 0;
      const host = endpoint.split(":")[0] ?? "";
      const vip = waiting.length > 2 && !waiting.includes(host) ? ["--vip", host] : [];
      console.log("Then, to write a stack of your own for its new machines, and to bring it up:");
      console.log(
        `  phoebe init ${[...waiting, ...vip].join(" ")}\n  npm run lab -- --stack <stack>`,
      );
      return 0;
    }),
  );

program
  .command("stop")
  .description("ends all that the lab started; machines keep their disks, and stacks their state")
  .action(() => runCommand(stop));

program
  .command("reset")
  .description(
    "stops the lab and forgets its machines, their snapshots and the state; what was built is kept",
  )
  .action(() =>
    runCommand(async () => {
      await stop();
      const kept = ["bin", "tools", "tests", "charts", "rehearsal-from"];
      if (existsSync(folder()))
        for (const name of readdirSync(folder()))
          if (!kept.includes(name) && !existsSync(join(folder(), name, "lab.json")))
            rmSync(join(folder(), name), { recursive: true });
      say("forgot the machines, their snapshots and the state. Close the shells that used them");
      return 0;
    }),
  );

program
  .command("build [kubernetes]")
  .description(
    "downloads or builds all that the lab needs, or one version of Kubernetes, and does nothing else",
  )
  .option("--all", "every version of Kubernetes that can be built here, too")
  .action((version: string | undefined, { all }: { all?: boolean }) =>
    runCommand(async () => {
      if (version) await ensure([kubernetes(version)]);
      else {
        const lab = remembered();
        const { cluster } = deriveStack(folder(), lab);
        await Promise.all([
          buildMachines(),
          preparePrograms(folder(), cluster.kubernetesVersion),
          packCharts(lab.stack, cluster),
        ]);
        if (all) await ensure(kubernetesVersions().map(kubernetes));
      }
      return 0;
    }),
  );

program
  .command("env")
  .description("prints the exports with which pulumi, talosctl and kubectl address the lab")
  .action(() =>
    runCommand(async () => {
      const stack = options().stack ?? read()?.stack;
      if (!stack || !existsSync(join(folder(), `Pulumi.${stack}.yaml`)))
        throw new UserError("No lab was started here: begin with `npm run lab`.");
      const own = environment(folder(), stack);
      for (const name of foreign(own)) console.log(`unset ${name}`);
      for (const [name, value] of Object.entries(own))
        console.log(`export ${name}='${value.replaceAll("'", `'\\''`)}'`);
      return 0;
    }),
  );

program
  .command("fault [hostname] [kind]")
  .description("has something go wrong with a machine, or mends it")
  .option("--list", "show all kinds")
  .action((hostname: string | undefined, kind: string | undefined, { list }: { list?: boolean }) =>
    runCommand(async () => {
      await buildMachines();
      const kinds = spawnSync(machines, { encoding: "utf8" }).stdout;
      if (list) return void process.stdout.write(kinds);
      if (!hostname || !kind)
        throw new UserError(
          "Write fault <hostname> <kind>, for example: npm run lab -- fault lab-k-work-01 off. fault --list shows all kinds.",
        );
      await order(folder(), "POST", `/machines/${hostname}/${kind}`);
      const [, meaning = ""] =
        new RegExp(`^  ${kind.split("@")[0]}\\S* +(.*)$`, "m").exec(kinds) ?? [];
      say(`${hostname}: ${meaning}`);
      return 0;
    }),
  );

program.command("follow", { hidden: true }).action(() =>
  runCommand(async () => {
    if (await isRunning(folder())) (await start()).release();
    return 0;
  }),
);

const read = (): Lab | undefined => {
  const file = join(folder(), "lab.json");
  return existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Lab) : undefined;
};

/** What the lab remembers, with what was said this time. */
function remembered(): Lab {
  const { stack = "lab", set } = options();
  const before = read();
  const isSame = before?.stack === stack;
  if (before && !isSame && before.machines.some(({ off }) => !off))
    say(`switching off the stack ${before.stack}`);
  return {
    machines: [],
    factory: "127.0.0.1:0",
    ...before,
    ...{ stack, tools: cache, build: [process.execPath, join(root, "lab/commands.ts"), "build"] },
    set: {
      ...(isSame ? before.set : {}),
      ...pairs(set, "--set <key>=<value>, for example --set kubernetesVersion=v1.36.3"),
    },
  };
}

/** Below what the kernel gives to outgoing connections, so that it is free after a stop, too. */
async function freePort(): Promise<number> {
  for (;;) {
    const port = 20_000 + (randomBytes(2).readUInt16BE() % 10_000);
    const server = createServer();
    const isFree = await new Promise<boolean>((done) =>
      server.once("error", () => done(false)).listen(port, "127.0.0.1", () => done(true)),
    );
    server.close();
    if (isFree) return port;
  }
}

/**
 * Builds what is missing and starts the lab, or has a running one follow what is declared now. Who calls it ends the lock, and prints
 * what came back from a snapshot.
 */
async function start(): Promise<{
  release: () => void;
  restored: string;
  stack: string;
  endpoint: string;
}> {
  const snapshot =
    options().snapshot && resolve(process.env.INIT_CWD ?? "", options().snapshot ?? "");
  if (snapshot && !existsSync(snapshot)) throw new UserError(`There is no ${snapshot}.`);
  const release = await lock(folder(), "waiting for another lab command in this folder");
  // One of the lab's own cluster takes that back to how it was, with the same keys.
  const isOwn = snapshot?.startsWith(join(folder(), "backups/"));
  if (isOwn) {
    await end();
    for (const part of ["machines", "state"])
      rmSync(join(folder(), part), { recursive: true, force: true });
  }
  const lab = remembered();
  if (snapshot && !isOwn && existsSync(join(folder(), `talsecret.${lab.stack}.yaml`)))
    throw new UserError(
      `This lab has had the stack ${lab.stack} before, and only a new one begins with this snapshot:\n  ${resetLine()}`,
    );
  if (lab.factory.endsWith(":0")) Object.assign(lab, { factory: `127.0.0.1:${await freePort()}` });
  const { cluster, text: derived } = deriveStack(folder(), lab);
  const hardware = pairs(options().hardware, "--hardware <hostname>=<name>");
  const unknown = Object.keys(hardware).find(
    (name) => !cluster.nodes.some(({ hostname }) => hostname === name),
  );
  if (unknown) throw new UserError(`--hardware ${unknown}: no node has this hostname.`);
  buyMachines(lab, cluster, hardware);
  mkdirSync(folder(), { recursive: true, mode: 0o700 });
  await Promise.all([buildMachines(), preparePrograms(folder(), cluster.kubernetesVersion)]);
  await packCharts(lab.stack, cluster);
  await makeSecrets(folder(), lab.stack, cluster, options().snapshot !== undefined);
  const { stack } = lab;
  const started = { release, stack, endpoint: new URL(cluster.endpoint).host };
  writeSecret(join(folder(), `Pulumi.${stack}.yaml`), derived);
  writeCommand(
    folder(),
    stack,
    [`Pulumi.${stack}.yaml`, "lab/charts", ...[cluster.patches ?? [], cluster.apps].flat()],
    evalLine(),
  );
  writeWhole(join(folder(), "lab.json"), `${JSON.stringify(lab, undefined, 2)}\n`);
  if (await isRunning(folder())) await order(folder(), "POST", "/refresh");
  else {
    const count = cluster.nodes.length;
    await step(
      "starting the lab",
      `started the lab with ${count} machine${count === 1 ? "" : "s"}`,
      () => startMachines(folder()),
    );
  }
  await initStack(folder(), stack, randomBytes(32).toString("base64url"));
  if (!snapshot) return { ...started, restored: "" };
  const env = { ...process.env, ...environment(folder(), stack) };
  const { status, stdout } = spawnSync("node", ["lab/restore.ts", snapshot], {
    ...{ cwd: root, env, encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] },
  });
  if (status !== 0)
    throw new UserError(
      `The snapshot was not restored. To begin with empty machines:\n  ${resetLine()}`,
    );
  return { ...started, restored: stdout };
}

/** Ends the machines' process, if there is one. */
async function end(): Promise<boolean> {
  const runs = await isRunning(folder());
  // The answer is the end of the connection, with the process.
  if (runs)
    await step("stopping the lab", "stopped the lab", () =>
      order(folder(), "POST", "/stop").catch(() => ""),
    );
  return runs;
}

async function stop(): Promise<number> {
  const release = await lock(folder(), "waiting for another lab command in this folder");
  if (!(await end())) say("no lab is running here");
  const lab = read();
  if (lab)
    writeWhole(
      join(folder(), "lab.json"),
      `${JSON.stringify({ ...lab, set: {} }, undefined, 2)}\n`,
    );
  release();
  return 0;
}

/** What holds the endpoint is there when `pulumi up` has ended, and found by the lab a moment later. */
async function awaitEndpoint(endpoint: string): Promise<void> {
  const [host = "", port] = endpoint.split(":");
  for (const start = Date.now(); Date.now() - start < 20_000; await delay(200)) {
    const answers = await new Promise<boolean>((done) => {
      const connection = connect(Number(port), host, () => done(true));
      connection.once("error", () => done(false)).once("connect", () => connection.destroy());
    });
    if (answers) return;
  }
  throw new UserError(
    `The cluster runs, and nothing answers at its endpoint ${endpoint}, as nothing would on hardware: a control plane node's address, a virtual IP in the ` +
      "patches or a Service of type LoadBalancer has to hold it. A load balancer outside of the cluster is not in the lab: rehearse with " +
      "--set endpoint=https://<a node's address>:6443",
  );
}

// It ends when npm does, however that is.
const parent = process.ppid;
setInterval(() => process.ppid === parent || process.exit(1), 1000).unref();

await program.parseAsync();
