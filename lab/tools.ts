/**
 * The third-party tools of the lab: their versions, downloads and locations. Each version is pinned
 * by a Go module in `lab/tools/`, from which the tool is built if it cannot be downloaded.
 */
import { createHash } from "node:crypto";
import { existsSync, globSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import type { Download } from "../lib/clients/net/download.ts";
import {
  arch,
  gitHubDownload,
  helmDownload,
  kubernetesDownload,
  talosctlDownload,
} from "../lib/setup/tool-releases.ts";
import { packageRoot, projectRoot, userCacheDir } from "../lib/util/paths.ts";
import { minorOf, sortVersions, truncateToMinor } from "../lib/util/versions.ts";
import { quote } from "./shell.ts";

/**
 * Where tools are kept: in `LAB_TOOLS`, else in the project's `.lab/tools` if the user has created
 * that folder, else in the user's cache directory. Projects can share it, so its contents must not
 * depend on any one project.
 */
export const toolCache = resolve(
  process.env.LAB_TOOLS ||
    [join(projectRoot, ".lab/tools")].find(existsSync) ||
    join(userCacheDir(), "tools"),
);

/** How to build a tool with Go. */
export interface GoSource {
  /** The module's folder, relative to `lab/`. */
  readonly module: string;
  /** The Go package of each executable. */
  readonly packages: Readonly<Record<string, string>>;
  /** Variables for the linker to set, by qualified name. */
  readonly variables?: Readonly<Record<string, string>>;
}

/** Executables that are released together and share a folder. */
export interface Tool {
  readonly name: string;
  readonly version: string;
  /** Empty if the tool is not published. */
  readonly downloads: readonly Download[];
  /** Undefined if no module pins this version. */
  readonly source?: GoSource;
  /** For a tool that is only a shell script: its lines, and the tool that it runs. */
  readonly script?: { readonly program: string; readonly lines: string[]; readonly runs: Tool };
}

/** Returns a tool's folder, which exists only once the tool is completely installed. */
export const folderOf = ({ name, version }: Tool) => join(toolCache, `${name}-${version}`);

/** Returns the path of one of a tool's executables. */
export const programOf = (tool: Tool, program: string = tool.name) => join(folderOf(tool), program);

/** Returns the version of a dependency in a module's `go.mod`, or "" if there is none. */
function pinnedVersion(module: string, dependency: string): string {
  const file = join(packageRoot, "lab", module, "go.mod");
  const text = existsSync(file) ? readFileSync(file, "utf8") : "";
  return new RegExp(`${dependency} (v\\S+)`).exec(text)?.[1] ?? "";
}

/** The module that needs the newest Go. A test of the workflows checks that. */
export const newestGoModule = "tools/pulumi";

/** Go itself, in the oldest version that builds every module. Its programs are in `bin/`. */
export function goToolchain(): Tool {
  const text = readFileSync(join(packageRoot, "lab", newestGoModule, "go.mod"), "utf8");
  const version = /^go (\S+)/m.exec(text)?.[1] ?? "";
  // go.dev/dl redirects to this server, but only for archives and not for their checksums.
  const url = `https://dl.google.com/go/go${version}.${process.platform}-${arch}.tar.gz`;
  return { name: "go", version, downloads: [{ url, checksumsUrl: `${url}.sha256` }] };
}

/** The Pulumi CLI. Only the download includes the Node.js language host. */
export function pulumi(): Tool {
  const module = "tools/pulumi";
  const version = pinnedVersion(module, "github.com/pulumi/pulumi/pkg/v3");
  const archive = `pulumi-${version}-linux-${process.arch}.tar.gz`;
  const checksums = `pulumi-${version.slice(1)}-checksums.txt`;
  return {
    name: "pulumi",
    version,
    downloads: [gitHubDownload("pulumi/pulumi", version, archive, checksums)],
    source: {
      module,
      packages: { pulumi: "github.com/pulumi/pulumi/pkg/v3/cmd/pulumi" },
      variables: { "github.com/pulumi/pulumi/sdk/v3/go/common/version.Version": version },
    },
  };
}

/** talosctl, in the pinned version unless another is requested. */
export function talosctl(requested?: string): Tool {
  const module = "tools/talosctl";
  const pinned = pinnedVersion(module, "github.com/siderolabs/talos");
  const version = requested ?? pinned;
  const packages = { talosctl: "github.com/siderolabs/talos/cmd/talosctl" };
  return {
    name: "talosctl",
    version,
    downloads: [talosctlDownload(version)],
    source: version === pinned ? { module, packages } : undefined,
  };
}

/**
 * The talosctl for a lab whose machines run these Talos versions: the pinned one, which can also be
 * built, unless a version belongs to a later minor release.
 */
export function talosctlFor(talosVersions: readonly string[]): Tool {
  const pinned = talosctl();
  const newest = sortVersions(talosVersions).at(-1);
  return newest && minorOf(newest) > minorOf(pinned.version) ? talosctl(newest) : pinned;
}

/**
 * The newest Talos minor version whose behaviour the machines simulate. Their Talos library, and the
 * pinned talosctl, are older.
 */
export const simulatedTalos = "v1.15";

/**
 * Takes the place of the talosctl of {@link simulatedTalos} where that cannot be downloaded. It is
 * the pinned one under another version, so it generates and accepts only that one's configs.
 */
export function talosctlStandIn(): Tool {
  const runs = talosctl();
  const version = `${simulatedTalos}.0`;
  const tag = `${version} (the lab's stand-in, which runs talosctl ${runs.version})`;
  const lines = [
    `[ "$1 $2" != "version --client" ] || { echo ${quote(`Tag: ${tag}`)}; exit; }`,
    `exec ${quote(programOf(runs))} "$@"`,
  ];
  const digest = createHash("sha256").update(lines.join("\n")).digest("hex").slice(0, 8);
  return {
    name: "talosctl-stand-in",
    version: `${version}-${digest}`,
    downloads: [],
    script: { program: "talosctl", lines, runs },
  };
}

/** etcd and etcdutl. */
export function etcd(): Tool {
  const module = "tools/etcd";
  const version = pinnedVersion(module, "go.etcd.io/etcd/server/v3");
  const archive = `etcd-${version}-linux-${arch}.tar.gz`;
  return {
    name: "etcd",
    version,
    downloads: [gitHubDownload("etcd-io/etcd", version, archive, "SHA256SUMS")],
    source: {
      module,
      packages: { etcd: "go.etcd.io/etcd/server/v3", etcdutl: "go.etcd.io/etcd/etcdutl/v3" },
    },
  };
}

/** The Kubernetes control plane and kubectl. Any published version can be downloaded. */
export function kubernetes(version: string): Tool {
  const programs = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"];
  if (version !== emulatedKubernetes()) return kubernetesTool("kubernetes", version, programs);
  const newest = kubernetesVersions().at(-1) as string;
  return { ...kubernetesTool("kubernetes", version, programs, newest), downloads: [] };
}

/**
 * A version that is never published, of the minor version before the newest. It is the newest one's
 * code under that number, and so takes seconds to build. Kubernetes selects its APIs and feature
 * gates by the number.
 *
 * @see https://kubernetes.io/docs/concepts/cluster-administration/compatibility-version/
 */
export function emulatedKubernetes(): string {
  const [major, minor] = (kubernetesVersions().at(-1) ?? "").split(".");
  // Talos refuses the patch version 99 of the newest minor version that it supports.
  return `${major}.${Number(minor) - 1}.90`;
}

/** kubectl alone, which is much faster to build. */
export const kubectl = (version: string) => kubernetesTool("kubectl", version, ["kubectl"]);

/** @param code - The version whose source is built. */
function kubernetesTool(tool: string, version: string, programs: string[], code = version): Tool {
  const [major = "", minor = ""] = version.slice(1).split(".");
  const source = {
    module: `tools/kubernetes-${truncateToMinor(code).slice(1)}`,
    packages: Object.fromEntries(programs.map((name) => [name, `k8s.io/kubernetes/cmd/${name}`])),
    // Without these, clients cannot parse the version that a server reports.
    variables: {
      "k8s.io/component-base/version.gitVersion": version,
      "k8s.io/component-base/version.gitMajor": major,
      "k8s.io/component-base/version.gitMinor": minor,
    },
  };
  return {
    name: tool,
    version,
    downloads: programs.map((name) => kubernetesDownload(name, version)),
    source: kubernetesVersions().includes(code) ? source : undefined,
  };
}

/** The Kubernetes versions that can be built from source. */
export function kubernetesVersions(): string[] {
  return globSync("tools/kubernetes-[0-9]*", { cwd: join(packageRoot, "lab") })
    .map((module) => pinnedVersion(module, "k8s.io/kubernetes"))
    .sort();
}

/**
 * A resource plugin that is built from `lab/tools/<name>-plugin`: the stand-in for `command`, or the
 * official `kubernetes` plugin. It reports the version of its SDK, whatever its source's version is.
 */
export function goPlugin(plugin: "command" | "kubernetes"): Tool {
  // The executable has the official name, by which `phoebe up` finds what a killed Pulumi has left.
  const name = `pulumi-resource-${plugin}`;
  const module = `tools/${plugin}-plugin`;
  const sdk = createRequire(import.meta.url)(`@pulumi/${plugin}/package.json`).pulumi.version;
  return {
    name,
    version: `v${sdk}-${digestOfSource(module)}`,
    downloads: [],
    source: { module, packages: { [name]: "." }, variables: { "main.version": `v${sdk}` } },
  };
}

/** Identifies the source of one of the lab's own programs, so that an edit causes a new build. */
function digestOfSource(module: string): string {
  const hash = createHash("sha256");
  for (const file of ["go.mod", "main.go"])
    hash.update(readFileSync(join(packageRoot, "lab", module, file)));
  return hash.digest("hex").slice(0, 8);
}

/** The Go program that `lab/plugins/kubernetes.ts` runs to install Helm releases. */
export function helmHelper(): Tool {
  const module = "tools/helm";
  const version = `${pinnedVersion(module, "helm.sh/helm/v3")}-${digestOfSource(module)}`;
  const name = "helm-release";
  return { name, version, downloads: [], source: { module, packages: { [name]: "." } } };
}

/** The path of {@link helmHelper}. */
export const helmProgram = () => programOf(helmHelper());

/**
 * The Helm CLI, which pulls charts and installs the releases that Flux later takes over. The lab
 * uses Helm 3, which shares its code with {@link helmHelper}. Users and their jobs get Helm 4.
 * Helm 4's module is in `lab/go.work`, so that its build reuses most of the others' packages.
 */
export function helmCli(major: 3 | 4 = 3): Tool {
  const module = major === 3 ? "tools/helm" : "tools/helm-4";
  const helm = `helm.sh/helm/v${major}`;
  const version = pinnedVersion(module, helm);
  return {
    name: "helm-cli",
    version,
    downloads: [helmDownload(version)],
    source: {
      module,
      packages: { helm: `${helm}/cmd/helm` },
      variables: { [`${helm}/internal/version.version`]: version },
    },
  };
}
