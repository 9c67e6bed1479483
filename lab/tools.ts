/**
 * The real programs of the lab: downloaded as their publishers release them, or built with Go where there is no internet. The module of a program
 * below lab/tools pins its version.
 */
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import {
  createWriteStream,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { createServer } from "node:net";
import { basename, join, resolve } from "node:path";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { setTimeout as delay } from "node:timers/promises";
import { httpFetch } from "../clients/http.ts";
import { UserError } from "../config/errors.ts";
import { packageRoot, projectRoot, userCacheDir } from "../config/paths.ts";

export const root = projectRoot;

/**
 * Where tools are kept: in `LAB_TOOLS`, else in the project's `.lab/tools` if the user has created
 * that folder, else in the user's cache directory. Nothing in it may refer to a project.
 */
export const cache = resolve(
  process.env.LAB_TOOLS ||
    [join(projectRoot, ".lab/tools")].find(existsSync) ||
    join(userCacheDir(), "tools"),
);

/** Programs that are released together, in one folder. */
interface Tool {
  /** The folder of the module that pins them; undefined where none has this version. */
  readonly module?: string;
  readonly name: string;
  readonly version: string;
  /** The Go package of each program. */
  readonly packages: Readonly<Record<string, string>>;
  readonly ldflags?: string;
  /** Published files, programs or archives, each with the list that has its checksum. */
  readonly releases: readonly { url: string; checksums: string }[];
}

const arch = process.arch === "x64" ? "amd64" : process.arch;
const folderOf = ({ name, version }: Pick<Tool, "name" | "version">) =>
  join(cache, `${name}-${version}`);
export const programOf = (tool: Tool, program: string = tool.name) => join(folderOf(tool), program);

/** The version of a Go package's module, in the one place that states it. */
function pinned(module: string, path: string): string {
  const file = join(packageRoot, "lab/tools", module, "go.mod");
  const [, version = ""] =
    new RegExp(`${path} (v\\S+)`).exec(existsSync(file) ? readFileSync(file, "utf8") : "") ?? [];
  return version;
}

function onGitHub(repository: string, version: string, file: string, checksums: string) {
  const folder = `https://github.com/${repository}/releases/download/${version}`;
  return [{ url: `${folder}/${file}`, checksums: `${folder}/${checksums}` }];
}

export function pulumi(): Tool {
  const version = pinned("pulumi", "github.com/pulumi/pulumi/pkg/v3");
  const files = [
    `pulumi-${version}-linux-${arch.replace("amd64", "x64")}.tar.gz`,
    `pulumi-${version.slice(1)}-checksums.txt`,
  ] as const;
  return {
    ...{
      name: "pulumi",
      module: "pulumi",
      version,
      packages: { pulumi: "github.com/pulumi/pulumi/pkg/v3/cmd/pulumi" },
    },
    ldflags: `-X github.com/pulumi/pulumi/sdk/v3/go/common/version.Version=${version}`,
    releases: onGitHub("pulumi/pulumi", version, ...files),
  };
}

export function talosctl(): Tool {
  const version = pinned("talosctl", "github.com/siderolabs/talos");
  const releases = onGitHub("siderolabs/talos", version, `talosctl-linux-${arch}`, "sha256sum.txt");
  return {
    name: "talosctl",
    module: "talosctl",
    version,
    packages: { talosctl: "github.com/siderolabs/talos/cmd/talosctl" },
    releases,
  };
}

export function etcd(): Tool {
  const version = pinned("etcd", "go.etcd.io/etcd/server/v3");
  const releases = onGitHub(
    "etcd-io/etcd",
    version,
    `etcd-${version}-linux-${arch}.tar.gz`,
    "SHA256SUMS",
  );
  const packages = { etcd: "go.etcd.io/etcd/server/v3", etcdutl: "go.etcd.io/etcd/etcdutl/v3" };
  return { name: "etcd", module: "etcd", version, packages, releases };
}

/** Any version can be downloaded, and built is one that a module pins. */
export function kubernetes(version: string): Tool {
  const [major, minor] = version.slice(1).split(".");
  const module = `kubernetes-${major}.${minor}`;
  const programs = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"];
  const stamp = (name: string, value = "") => `-X k8s.io/component-base/version.${name}=${value}`;
  return {
    ...{
      name: "kubernetes",
      version,
      module: pinned(module, "k8s.io/kubernetes") === version ? module : undefined,
    },
    packages: Object.fromEntries(
      programs.map((program) => [program, `k8s.io/kubernetes/cmd/${program}`]),
    ),
    // Kubernetes's own build writes them, too: without, clients cannot read the version that a server reports.
    ldflags: [
      stamp("gitVersion", version),
      stamp("gitMajor", major),
      stamp("gitMinor", minor),
    ].join(" "),
    releases: programs.map((program) => {
      const url = `https://dl.k8s.io/${version}/bin/linux/${arch}/${program}`;
      return { url, checksums: `${url}.sha256` };
    }),
  };
}

/** The versions of Kubernetes that can be built here. */
export const kubernetesVersions = () =>
  globSync(join(packageRoot, "lab/tools/kubernetes-*"))
    .map((folder) => pinned(basename(folder), "k8s.io/kubernetes"))
    .sort();

/** What the lab's own Kubernetes plugin installs releases with. */
export const helm = (): Tool => ({
  name: "helm",
  module: "helm",
  version: pinned("helm", "helm.sh/helm/v3"),
  packages: { helm: "." },
  releases: [],
});
export const helmProgram = () => programOf(helm());

/** The Helm CLI, which installs bootstrap releases. */
export function helmCli(): Tool {
  const { module, version } = helm();
  const url = `https://get.helm.sh/helm-${version}-linux-${arch}.tar.gz`;
  return {
    name: "helm-cli",
    module,
    version,
    packages: { helm: "helm.sh/helm/v3/cmd/helm" },
    ldflags: `-X helm.sh/helm/v3/internal/version.version=${version}`,
    releases: [{ url, checksums: `${url}.sha256sum` }],
  };
}

/** Has programs at hand. What cannot be downloaded is built. */
export async function ensure(tools: readonly Tool[]): Promise<void> {
  const missing = () => tools.filter((tool) => !existsSync(folderOf(tool)));
  if (missing().length === 0) return;
  mkdirSync(cache, { recursive: true, mode: 0o700 });
  const release = await lock(cache, "waiting until another lab has got its programs");
  try {
    const published = missing().filter(({ releases }) => releases.length > 0);
    if (published.length > 0 && (await isOnline())) {
      const names = published.map(({ name }) => name).join(", ");
      await step(`downloading ${names}`, `downloaded ${names}`, () =>
        Promise.all(published.map(download)),
      );
    }
    const impossible = missing().find(({ module }) => !module);
    if (impossible) {
      const { name, version } = impossible;
      const known = kubernetesVersions().join(" and ");
      throw new UserError(
        `${name} ${version} could not be downloaded, and cannot be built: lab/tools has modules for ${known}.`,
      );
    }
    await Promise.all(missing().map(build));
  } finally {
    release();
  }
}

const isInWorkspace = ({ module }: Tool) =>
  readFileSync(join(packageRoot, "lab/go.work"), "utf8").includes(`./tools/${module}\n`);

/** Everything for Go that all builds have in common: with other flags it would compile the same libraries again. */
export const goEnvironment = {
  GOFLAGS: "-trimpath -buildvcs=false -gcflags=all=-dwarf=false",
  // The compiler collects garbage only when it has taken this much: a quarter less time.
  GOGC: "off",
  GOMEMLIMIT: "1500MiB",
  CGO_ENABLED: "0",
};

let building = 0;
const waiting: (() => void)[] = [];
/** Two builds at a time: more would compile the libraries that they share more than once. */
async function inTurn(run: () => Promise<void>): Promise<void> {
  if (building === 2) await new Promise<void>((start) => waiting.push(start));
  else building++;
  try {
    await run();
  } finally {
    const next = waiting.shift();
    if (next) next();
    else building--;
  }
}

async function build(tool: Tool): Promise<void> {
  const { name, version, module, packages, ldflags = "" } = tool;
  const what = name === "helm" ? "what installs Helm releases" : `${name} ${version}`;
  const make = async (folder: string) => {
    const args = [
      "build",
      "-ldflags",
      `-s -w ${ldflags}`,
      "-o",
      `${folder}/`,
      ...Object.values(packages),
    ];
    const options = {
      cwd: join(packageRoot, "lab/tools", module ?? ""),
      env: isInWorkspace(tool) ? {} : { GOWORK: "off" },
    };
    await step(`building ${what}`, `built ${what}`, () => go(args, options));
    for (const [program, path] of Object.entries(packages)) {
      const built = path === "." ? name : basename(path.replace(/\/v\d+$/, ""));
      renameSync(join(folder, built), join(folder, program));
    }
  };
  await inTurn(() => replace(tool, make));
}

/** The program that simulates machines; built anew when its source has changed. */
export const machines = join(packageRoot, ".lab/bin/machines");

export async function buildMachines(): Promise<void> {
  const sources = globSync(join(packageRoot, "lab/{go.work,machines/**/*.{go,mod,sum,yaml}}"));
  const since = existsSync(machines) ? statSync(machines).mtimeMs : 0;
  if (!sources.some((file) => statSync(file).mtimeMs > since)) return;
  mkdirSync(join(machines, ".."), { recursive: true });
  const unfinished = `${machines}.${process.pid}`;
  const run = () =>
    go(["build", "-ldflags", "-s -w", "-o", unfinished, "."], {
      cwd: join(packageRoot, "lab/machines"),
    });
  await inTurn(() => step("building the simulated machines", "built the simulated machines", run));
  renameSync(unfinished, machines);
}

async function go(
  args: readonly string[],
  { cwd, env = {} }: { cwd: string; env?: NodeJS.ProcessEnv },
): Promise<void> {
  const child = spawn("go", args, {
    cwd,
    env: { ...process.env, ...goEnvironment, ...env },
    stdio: ["ignore", "pipe", "pipe"],
  });
  let said = "";
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding("utf8").on("data", (text: string) => (said += text));
  const code = await new Promise((done, fail) => {
    child.once("error", ({ message }) =>
      fail(new UserError(`Go cannot be run (${message}): install it from https://go.dev/dl`)),
    );
    child.once("close", done);
  });
  if (code !== 0)
    throw new UserError(
      `go ${args.at(-1)} in ${cwd} failed:\n${said.trim().split("\n").slice(-15).join("\n")}`,
    );
}

/** Has a tool's folder made under another name first: whatever ends this process, it is whole or not there. */
async function replace(tool: Tool, make: (folder: string) => Promise<void>): Promise<void> {
  const unfinished = `${folderOf(tool)}.unfinished`;
  rmSync(unfinished, { recursive: true, force: true });
  mkdirSync(unfinished, { mode: 0o700 });
  await make(unfinished);
  renameSync(unfinished, folderOf(tool));
}

/** For tests: where all publishers are found, https://dl.k8s.io/x as /dl.k8s.io/x. */
const at = (url: string) =>
  process.env.LAB_PUBLISHERS ? url.replace("https:/", process.env.LAB_PUBLISHERS) : url;

let online: Promise<boolean> | undefined;

/** Whether programs can be downloaded. */
export function isOnline(): Promise<boolean> {
  online ??= httpFetch(at("https://dl.k8s.io/release/stable.txt"), {
    signal: AbortSignal.timeout(5_000),
  }).then(
    ({ ok }) => ok,
    () => false,
  );
  return online;
}

/** Gets a tool's releases. What cannot be had is left to be built, and a line says why. */
async function download(tool: Tool): Promise<void> {
  try {
    await replace(tool, async (folder) => {
      for (const release of tool.releases) {
        const file = join(
          folder,
          release.url.endsWith(".tar.gz")
            ? "archive"
            : basename(release.url).replace(/-linux-.*/, ""),
        );
        await fetchFile(release, file);
        if (!release.url.endsWith(".tar.gz")) continue;
        await run("tar", ["-xzf", file, "--strip-components=1", "-C", folder]);
        rmSync(file);
      }
    });
  } catch (error) {
    if (error instanceof UserError) throw error;
    say(`cannot download ${tool.name}, so it is built: ${(error as Error).message}`);
  }
}

/** Writes a published file. One whose checksum is not the published one ends the command. */
async function fetchFile(
  { url, checksums }: Tool["releases"][number],
  target: string,
): Promise<void> {
  const get = async (address: string) => {
    const answer = await httpFetch(at(address));
    if (!answer.ok || !answer.body) throw new Error(`${address} answers ${answer.status}`);
    return answer;
  };
  const list = await (await get(checksums)).text();
  // That of a single file stands alone, those in a list have the files' names behind them.
  const [, listed] =
    new RegExp(`^([0-9a-f]{64})(\\s+${basename(url).replaceAll(".", "\\.")})?\\s*$`, "m").exec(
      list,
    ) ?? [];
  if (!listed) throw new Error(`${checksums} does not list it`);
  const hash = createHash("sha256");
  const content = Readable.fromWeb((await get(url)).body as Parameters<typeof Readable.fromWeb>[0]);
  content.on("data", (part: Buffer) => hash.update(part));
  await pipeline(content, createWriteStream(target, { mode: 0o755 }));
  const found = hash.digest("hex");
  if (found === listed) return;
  const repair =
    "Nothing of it was kept. Try again, or from another network: something on the way may change downloads";
  throw new UserError(
    `Wrong checksum: ${url} has ${found}, and ${checksums} says ${listed}. ${repair}.`,
  );
}

function run(program: string, args: readonly string[]): Promise<void> {
  return new Promise((done, fail) => {
    const child = spawn(program, args, { stdio: ["ignore", "ignore", "inherit"] });
    child
      .once("error", fail)
      .once("close", (code) =>
        code === 0 ? done() : fail(new Error(`${program} ended with ${code}`)),
      );
  });
}

/** Keeps others out until the function that it returns is called, or this process ends in any way. */
export async function lock(name: string, waiting: string): Promise<() => void> {
  // A socket without a file: the kernel takes it back.
  const address = `\0lab-${createHash("sha256").update(name).digest("hex").slice(0, 40)}`;
  for (let tries = 0; ; tries++) {
    const server = createServer().unref();
    const isTaken = await new Promise<boolean>((done, fail) => {
      server.once("error", (error: NodeJS.ErrnoException) =>
        error.code === "EADDRINUSE" ? done(true) : fail(error),
      );
      server.listen(address, () => done(false));
    });
    if (!isTaken) return () => server.close();
    if (tries === 5) say(waiting);
    await delay(200);
  }
}

const doing = new Map<string, number>();

/** Writes a finished line. */
export function say(line: string): void {
  process.stderr.write(`${process.stderr.isTTY ? "\r\x1b[K" : ""}${line}\n`);
}

/** Does something that takes a while. On a terminal a line counts the seconds; afterwards there is one that says what it took. */
export async function step<T>(what: string, done: string, run: () => Promise<T>): Promise<T> {
  const start = Date.now();
  doing.set(what, start);
  const show = () => {
    const line = [...doing]
      .map(([name, since]) => `${name} ${Math.round((Date.now() - since) / 1000)}s`)
      .join(", ");
    process.stderr.write(`\r\x1b[K${line.slice(0, (process.stderr.columns || 80) - 1)}`);
  };
  const timer = process.stderr.isTTY ? setInterval(show, 1000) : setTimeout(() => say(what), 2000);
  try {
    const result = await run();
    const seconds = Math.round((Date.now() - start) / 1000);
    if (seconds > 1)
      say(`${done} in ${seconds < 60 ? "" : `${Math.floor(seconds / 60)}m`}${seconds % 60}s`);
    return result;
  } finally {
    clearInterval(timer);
    doing.delete(what);
    if (process.stderr.isTTY) process.stderr.write("\r\x1b[K"); // where it failed, the line is still there
  }
}
