/**
 * `phoebe rehearse`: the change that is declared here happens in a lab first.
 *   1. The cluster as a commit declares it, with a snapshot of the real one's data
 *   2. What in there would the declared Kubernetes refuse, and what would block a drain?
 *   3. `pulumi preview` and `pulumi up` of what is declared now
 */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { dirname, join, resolve } from "node:path";

import { readKubeconfig } from "../clients/credentials.ts";
import { Kubernetes } from "../clients/kubernetes.ts";
import type { KubernetesNode } from "../clients/kubernetes-types.ts";
import { UserError } from "../config/errors.ts";
import { removeWorktree } from "../config/git.ts";
import { readStackFile } from "../config/load.ts";
import { projectRoot as root } from "../config/paths.ts";
import { removedKinds } from "../config/removed.ts";
import { isRunning, type Machine, machinesOf } from "../lab/control.ts";
import { step } from "../lab/log.ts";
import { environment } from "../lab/pulumi.ts";
import { formatPlan } from "../rollout/format.ts";
import { listNodes } from "../rollout/kubernetes.ts";
import { isKubernetesImagePath } from "../rollout/kubernetes-versions.ts";
import type { Plan } from "../rollout/plan-types.ts";
import { selectedStack } from "./stack.ts";

interface Options {
  readonly stack?: string;
  readonly from: string;
  readonly data: boolean;
  readonly snapshot?: string;
  readonly set?: readonly string[];
}

// In a lab's shell, too, the cluster is the real one.
delete process.env.PULUMI_OPTION_CONFIG_FILE;

// Ctrl-C on a terminal reaches what runs by itself. When that has ended, this cleans up.
let interrupted = false;
let running: ChildProcess | undefined;
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
  process.on(signal, () => {
    interrupted = true;
    if (signal !== "SIGINT") running?.kill(signal);
  });

export async function rehearse({
  stack: named,
  from,
  data,
  snapshot,
  set = [],
}: Options): Promise<number> {
  const stack = named ?? (await selectedStack());
  if (await isRunning(join(root, ".lab")))
    throw new UserError(
      "A lab runs on this computer, where a rehearsal has its own: npx phoebe lab stop",
    );
  const start = Date.now();
  const seconds = () => Math.round((Date.now() - start) / 1000);
  const folder = join(root, ".lab/rehearsal");
  const checkout = join(root, ".lab/rehearsal-from");
  // A simulated machine is there in seconds, or never, and so are its pods.
  const options = [
    "--stack",
    stack,
    ...["nodeTimeout=180", "drainTimeout=60", ...set].flatMap((one) => ["--set", one]),
  ];
  const lab = (project: string, ...args: string[]) =>
    run(
      "node",
      ["cli/main.ts", "lab", ...args, "--dir", join(project, ".lab/rehearsal"), ...options],
      { cwd: project },
    );
  let taken: string | undefined;
  const cleanUp = async () => {
    await lab(root, "reset");
    for (const left of [folder, checkout]) rmSync(left, { recursive: true, force: true });
    // Not recursive: this path comes from another command's output.
    if (taken) rmSync(resolve(root, taken), { force: true });
    removeWorktree(root, checkout);
  };
  let planLines: string[] = [];
  const known: string[] = [];
  try {
    await cleanUp(); // after one that was killed
    const differs = [
      await run("git", ["diff", "--name-only", from]),
      await run("git", ["ls-files", "--others", "--exclude-standard"]),
    ];
    if (!differs.join("").trim())
      throw new UserError(
        `Nothing here differs from ${from}. If the change is committed already, name the commit that runs now: --from <commit>`,
      );
    await step("getting the lab's programs", "got the lab's programs", () => lab(root, "build"));
    const { PATH = "" } = environment(folder, stack); // its talosctl is there now
    await run("node", ["cli/main.ts", "validate", "--stack", stack], { env: { PATH } });
    if (data && !snapshot) {
      const take = () =>
        run("node", ["cli/main.ts", "backup", "--stack", stack], {
          env: { PATH },
        });
      taken = (
        await step("taking a snapshot of the cluster", "took a snapshot of the cluster", take)
      )
        .trim()
        .split("\n")
        .at(-1);
    }
    const kept = snapshot
      ? resolve(process.env.INIT_CWD ?? "", snapshot)
      : taken && resolve(root, taken);

    // 1. By its own code, so that another phoebe is rehearsed as well.
    await prepare(checkout, from, folder);
    const restored = kept ? ["--snapshot", kept] : [];
    await step(`bringing up ${stack} as of ${from}`, `brought up ${stack} as of ${from}`, () =>
      lab(checkout, ...restored),
    );
    if (kept) known.push(await describeRestored(folder, stack));
    const before = await machinesOf(folder);

    // 2.
    const versions = [checkout, root].map((project) =>
      String(readStackFile(project, `Pulumi.${stack}.yaml`).kubernetesVersion),
    );
    const [older = "", declared = ""] = versions;
    known.push(...(await findings(folder, stack, older, declared)));

    // 3.
    await lab(root, "start");
    const plan = await preview(folder, stack);
    planLines = formatPlan(plan);
    const changed = await step("making the change", "made the change", () => lab(root));
    const result = resultOf(before, await machinesOf(folder), plan, changed);
    console.log(`${reportOf(planLines, known)}\nRehearsed: ${result}. It took ${seconds()} s.`);
    return 0;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const lines = interrupted ? ["it was interrupted"] : error.message.split("\n");
    const reason = lines.pop()?.trim();
    console.log(
      `${reportOf(planLines, [...known, ...lines])}\nThe rehearsal failed after ${seconds()} s: ${reason}`.trim(),
    );
    return 1;
  } finally {
    interrupted = false;
    await cleanUp();
  }
}

function reportOf(plan: readonly string[], more: readonly string[]): string {
  return [...plan, ...more].map((line) => `${line}\n`).join("");
}

async function preview(folder: string, stack: string): Promise<Plan> {
  const file = join(folder, "plan.json");
  const env = { ...environment(folder, stack), PHOEBE_PLAN_FILE: file };
  await run("pulumi", ["preview", "--non-interactive", "--color=never"], { env });
  return JSON.parse(readFileSync(file, "utf8"));
}

function connectToLab(folder: string, stack: string): Kubernetes {
  const { server, ...credentials } = readKubeconfig(
    readFileSync(join(folder, `kubeconfig.${stack}`), "utf8"),
  );
  return new Kubernetes(new URL(server).hostname, credentials);
}

async function describeRestored(folder: string, stack: string): Promise<string> {
  const objects = (await connectToLab(folder, stack).inventory()).filter(
    ({ kind }) => kind !== "Event",
  );
  const kinds = new Set(objects.map(({ path }) => path));
  return `The restored cluster has ${objects.length} objects of ${kinds.size} kinds.`;
}

/** Checks a commit out, with the packages, programs and ignored files that are here. */
async function prepare(checkout: string, commit: string, folder: string): Promise<void> {
  const others = [":!:*node_modules/*", ":!:.*", ":!:backups"];
  const ignored = execFileSync(
    "git",
    ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--", ...others],
    {
      ...{ cwd: root, encoding: "utf8", stdio: ["ignore", "pipe", "ignore"], maxBuffer: 2 ** 28 },
    },
  );
  await run("git", ["worktree", "add", "--detach", checkout, commit]);
  const lock = (project: string) => readFileSync(join(project, "package-lock.json"), "utf8");
  if (lock(checkout) === lock(root))
    symlinkSync(join(root, "node_modules"), join(checkout, "node_modules"));
  else await run("npm", ["ci", "--no-audit", "--no-fund"], { cwd: checkout });
  if (!existsSync(join(checkout, "lab/control.ts")))
    throw new UserError(`${commit} is of a phoebe whose lab cannot be rehearsed with.`);
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  mkdirSync(join(checkout, ".lab"));
  for (const part of ["tools", "rehearsal"])
    symlinkSync(join(root, ".lab", part), join(checkout, ".lab", part));
  // Downloaded before, so that the network is not needed again.
  if (existsSync(join(root, ".charts")))
    cpSync(join(root, ".charts"), join(checkout, ".charts"), { recursive: true });
  // Another repository ends with a slash.
  for (const file of ignored.split("\0").filter((one) => one && !one.endsWith("/"))) {
    const folder = dirname(file);
    // That of a new release is a part of the change.
    const isNew = (one: string) =>
      existsSync(join(root, one, "release.yaml")) && !existsSync(join(checkout, one));
    if (isNew(folder) || isNew(dirname(folder))) continue;
    mkdirSync(join(checkout, folder), { recursive: true });
    if (!existsSync(join(checkout, file))) symlinkSync(join(root, file), join(checkout, file));
  }
}

/** What the declared Kubernetes would refuse, and what lets no pod go. */
async function findings(
  folder: string,
  stack: string,
  running: string,
  declared: string,
): Promise<string[]> {
  const kubernetes = connectToLab(folder, stack);
  const removed = removedKinds(running, declared);
  const refused = (await kubernetes.inventory()).flatMap(
    ({ kind, metadata: { name, namespace, managedFields = [] } }) =>
      managedFields.flatMap(({ manager, apiVersion }) => {
        const gone = removed.get(`${apiVersion} ${kind}`);
        const remedy = gone?.successor ? `use ${gone.successor}` : "nothing has taken its place";
        return gone
          ? [
              `${kind} ${namespace ? `${namespace}/` : ""}${name}: ${manager} writes it as ${apiVersion}, which Kubernetes ${gone.minor} removed: ${remedy}`,
            ]
          : [];
      }),
  );
  interface Budget {
    metadata: { name: string; namespace: string };
    status: { disruptionsAllowed: number; expectedPods: number };
  }
  const { items } = await kubernetes.get<{ items: Budget[] }>(
    "/apis/policy/v1/poddisruptionbudgets",
  );
  // Where no other node can take pods, none is drained.
  const takesPods = ({ spec }: KubernetesNode) =>
    !(spec.taints ?? []).some(({ effect }) => effect !== "PreferNoSchedule");
  const isDrained = (await listNodes(kubernetes)).filter(takesPods).length > 1;
  const blocking = items.filter(
    ({ status }) => isDrained && status.expectedPods > 0 && status.disruptionsAllowed === 0,
  );
  return [
    ...new Set(refused),
    ...blocking.map(
      ({ metadata }) =>
        `PodDisruptionBudget ${metadata.namespace}/${metadata.name} lets no pod go: a drain would wait for it`,
    ),
  ];
}

/** "4 nodes went from Talos v1.14.1 to v1.14.7, nothing else changed" */
function resultOf(
  before: readonly Machine[],
  after: readonly Machine[],
  plan: Plan,
  output: string,
): string {
  const counts = new Map<string, number>();
  for (const machine of after) {
    const was = before.find(({ name }) => name === machine.name);
    const upgraded =
      was?.talosVersion !== machine.talosVersion &&
      `went from Talos ${was?.talosVersion} to ${machine.talosVersion}`;
    const what = !was?.configured
      ? "joined"
      : upgraded || (machine.boots > was.boots && "rebooted");
    if (what) counts.set(what, (counts.get(what) ?? 0) + 1);
  }
  const reconfigured = plan.actions.filter(
    (action) =>
      action.type === "configure" &&
      action.changes.some(
        ({ path, effect }) => effect !== "version" && !isKubernetesImagePath(path),
      ),
  );
  const { size } = new Set(reconfigured.map(({ hostname }) => hostname));
  if (size > 0) counts.set(size === 1 ? "was reconfigured" : "were reconfigured", size);
  const nodes = [...counts].map(
    ([what, count]) => `${count} node${count === 1 ? "" : "s"} ${what}`,
  );
  const others = [
    ...output.matchAll(
      /^ \S+ +(?:kubernetes|talos):(?!config)\S+ (\S+) (?:created|updated|deleted|replaced)\b/gm,
    ),
  ].map(([, name]) => name);
  const names = [...new Set(others)];
  const upgrade = plan.kubernetesUpgrade;
  const changes = [
    ...nodes,
    ...(upgrade ? [`Kubernetes went from ${upgrade.from} to ${upgrade.to}`] : []),
  ];
  const more = names.length > 4 ? ` and ${names.length - 4} more` : "";
  const rest =
    names.length > 0
      ? `${names.slice(0, 4).join(", ")}${more} changed`
      : `nothing ${changes.length > 0 ? "else " : ""}changed`;
  return [...changes, rest].join(", ");
}

/** What a program prints. Where it fails, the reason is what Pulumi or the program said last. */
function run(
  program: string,
  args: readonly string[],
  { cwd = root, env = {} }: { cwd?: string; env?: NodeJS.ProcessEnv } = {},
): Promise<string> {
  if (interrupted) throw new UserError("interrupted");
  // The lab ends with this process, however that is.
  // Nothing heals storage in a lab. The plan names what the real run would wait for.
  const all = {
    ...process.env,
    LAB_OWNER: String(process.pid),
    INIT_CWD: cwd,
    PHOEBE_SKIP_GATES: "storage",
    ...env,
  };
  const child = spawn(program, args, { cwd, env: all, stdio: ["ignore", "pipe", "pipe"] });
  running = child;
  let said = "";
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding("utf8").on("data", (text: string) => (said += text));
  return new Promise((done, fail) => {
    child.once("error", fail);
    child.once("close", (code) => {
      if (code === 0) return done(said);
      const diagnostics = said.indexOf("\nDiagnostics:");
      const reason =
        said.slice(diagnostics < 0 ? 0 : diagnostics + 13).split("\nResources:")[0] ?? "";
      const frame =
        /^\s*(warning: |pulumi:pulumi:Stack |command:local:Command |error: (update failed|exit status ))/;
      // The stack's own diagnostics come last, and hold only warnings if a resource has failed.
      const [ofResources = ""] = reason.split(/^ {2}pulumi:pulumi:Stack /m);
      const lines = (ofResources.includes("error: ") ? ofResources : reason)
        .split("\n")
        .filter((line) => line.trim() && !frame.test(line));
      fail(
        new UserError(
          lines.slice(-12).join("\n").trim() || `${program} ${args[0]} ended with ${code}`,
        ),
      );
    });
  });
}
