import { z } from "zod";
import { type Problem, parseWith } from "./errors.ts";
import { minorOf, minorPattern, newestTalos, pairProblem, versionPattern } from "./versions.ts";

/** The keys of `Pulumi.<stack>.yaml`: types, checks, and the JSON Schema for editors. */

export const officialFactory = "https://factory.talos.dev";

const text = (form: RegExp, error: string) => z.string({ error }).regex(form, { error });
export const hostnamePattern = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;
const hostname = () =>
  text(hostnamePattern, "expected lower-case letters, digits and dashes, 63 at most");
const path = () =>
  text(/^(?!\/)(?!.*\.\.).+$/, "expected a path inside the project, without .. and not absolute");
const flag = () => z.boolean({ error: "expected true or false" });
const count = () =>
  z
    .int({ error: "expected a whole number from 1 on" })
    .min(1, { error: "expected a whole number from 1 on" });

const partition = /^\/dev\/((s|v|xv|h)d[a-z]+\d+|(nvme\d+n|mmcblk)\d+p\d+|disk\/.*-part\d+)$/;
const diskError =
  "expected a device such as /dev/nvme0n1, or an expression such as disk.serial == 'S6B0NX0W'";
const disk = text(/^\/dev\/\S+$|\bdisk\./, diskError).refine((device) => !partition.test(device), {
  error: "expected a whole disk; this is a partition",
});
const diskSelector = z.strictObject({
  size: z.string().optional().describe("A size or a comparison, for example '>= 500GB'"),
  name: z.string().optional(),
  model: z.string().optional(),
  serial: z.string().optional(),
  modalias: z.string().optional(),
  uuid: z.string().optional(),
  wwid: z.string().optional(),
  type: z.enum(["ssd", "hdd", "nvme", "sd"], { error: "expected ssd, hdd, nvme or sd" }).optional(),
  busPath: z.string().optional(),
});

const nodeSchema = z.strictObject(
  {
    hostname: hostname().describe("The node's name in Talos and in Kubernetes"),
    role: z.enum(["controlplane", "worker"], { error: "expected controlplane or worker" }),
    address: z
      .ipv4({ error: "expected an IPv4 address, for example 10.60.0.10" })
      .describe("Where the node answers, in maintenance mode and after"),
    installDisk: z
      .union([disk, diskSelector], { error: diskError })
      .describe(
        "The disk that Talos is installed on: a device, or an expression such as disk.serial == 'S6B0NX0W'. Before contract v1.14: a disk selector",
      ),
    arch: z
      .enum(["amd64", "arm64"], { error: "expected amd64 or arm64" })
      .default("amd64")
      .describe("Which installation medium the machine boots"),
    generation: count()
      .default(1)
      .describe("Raise it to configure a node again that came back with an empty disk"),
    paused: flag()
      .default(false)
      .describe("Leave this node as it is, reachable or not, while the others are changed"),
    reboot: z
      .enum(["kexec"], { error: "expected kexec, or nothing" })
      .optional()
      .describe(
        "How it starts a new Talos: kexec passes over its firmware, for a machine that hangs there and that nobody can reach",
      ),
    schematic: path().optional().describe("A schematic of this node's own"),
  },
  { error: "expected a mapping with hostname, role, address and installDisk" },
);

const clusterSchema = z.strictObject({
  clusterName: hostname(),
  endpoint: text(
    /^https:\/\/[^/:@\s]+:\d{1,5}$/,
    "expected https://<host>:<port> without a path, for example https://10.80.0.8:6443",
  ).describe(
    "Where clients reach the Kubernetes API: a node's address, a virtual IP or a load balancer",
  ),
  talosVersion: text(versionPattern, "expected a full version with its v, for example v1.14.1"),
  talosContract: text(
    minorPattern,
    "expected a major and minor version with its v, for example v1.13",
  ).describe("The Talos version that the cluster was made with. It stays when Talos is upgraded"),
  kubernetesVersion: text(
    versionPattern,
    "expected a full version with its v, for example v1.37.3",
  ),
  nodes: z
    .array(nodeSchema, { error: "expected a list of nodes" })
    .min(1, { error: "expected at least one node" }),
  secrets: z
    .union([z.string().min(1), z.strictObject({ command: z.array(z.string().min(1)).min(1) })], {
      error: "expected a file of `talosctl gen secrets`, or { command: [program, argument, …] }",
    })
    .default("talsecret.yaml")
    .describe(
      "The cluster's secrets: a file as `talosctl gen secrets` makes it, which SOPS may have encrypted, or { command: [program, argument, …] } that prints one",
    ),
  machines: path()
    .optional()
    .describe(
      "A TypeScript file of yours that makes the machines, such as virtual ones. The cluster waits for all that it makes",
    ),
  imageFactoryUrl: text(
    /^https?:\/\/[^/@\s]+$/,
    `expected a URL without a path, for example ${officialFactory}`,
  ).default(officialFactory),
  chartMirror: text(
    /^(https?:\/\/[^@\s]+[^/@\s]|[^:@\s]+)$/,
    "expected the URL of a chart repository, without a slash at its end, or a folder of archives",
  )
    .optional()
    .describe(
      "A chart repository, or a folder of archives, that every chart is taken from in the place of the declared ones",
    ),
  secureBoot: flag()
    .default(false)
    .describe("Installs the SecureBoot variant of Talos. Decided when a machine is installed"),
  allowSchedulingOnControlPlanes: flag().default(false),
  maxUnavailableWorkers: count()
    .default(1)
    .describe("How many workers may be changed side by side"),
  patches: path().default("patches").describe("The folder of Talos patches"),
  apps: z
    .union([path(), z.array(path())], {
      error: "expected a folder inside the project, or a list of folders",
    })
    .default("apps")
    .describe(
      "The folder of namespaces and releases, or a list of folders, each of which adds to those before it. With [] others have what runs in the cluster",
    ),
  schematic: path()
    .default("schematic.yaml")
    .describe("The Image Factory schematic of all nodes that name none"),
  backupDir: path().default("backups").describe("The folder of etcd snapshots"),
  drainTimeout: count()
    .default(300)
    .describe(
      "For how many seconds a node is drained before it reboots. A disruption budget that blocks longer stops the change",
    ),
  nodeTimeout: count()
    .default(600)
    .describe(
      "For how many seconds a machine may boot, pull its images and become healthy. Slow hardware takes more",
    ),
  allowQuorumLoss: flag()
    .default(false)
    .describe("Lets one of two control plane nodes reboot, although etcd stops while it is away"),
});

export type Cluster = z.output<typeof clusterSchema>;
export type Node = Cluster["nodes"][number];
export type Role = Node["role"];

/** The values of configuration keys as a cluster. Throws a ConfigError with everything that is wrong. */
export function parseCluster(values: Record<string, unknown>): Cluster {
  return parseWith(clusterSchema.superRefine(crossChecks), values, "configuration");
}

export const isKey = (key: string) => key in clusterSchema.shape;

/** The value of a configuration key. Pulumi hands lists, objects, numbers and booleans over as JSON. */
export function typed(key: string, value: string): unknown {
  const schema = clusterSchema.shape[key as keyof Cluster] as z.ZodType | undefined;
  if (!/^[[{]/.test(value) && schema?.safeParse(value).success) return value;
  try {
    return JSON.parse(value);
  } catch {
    return value;
  }
}

/** What is wrong between values that are each well-formed. */
function crossChecks(cluster: Cluster, context: z.RefinementCtx): void {
  const wrong = (path: PropertyKey[], message: string) =>
    context.addIssue({ code: "custom", path, message });
  const { nodes, endpoint, talosVersion, talosContract, kubernetesVersion } = cluster;
  for (const key of ["hostname", "address"] as const) {
    for (const [index, node] of nodes.entries()) {
      const first = nodes.findIndex((other) => other[key] === node[key]);
      if (first < index)
        wrong(["nodes", index, key], `is taken by nodes[${first}]; every node has its own`);
    }
  }
  const controlPlane = nodes.filter(({ role }) => role === "controlplane");
  if (controlPlane.length === 0)
    wrong(["nodes"], "no node has the role controlplane; give it to at least one");
  if (!cluster.allowSchedulingOnControlPlanes && controlPlane.length === nodes.length) {
    wrong(
      ["allowSchedulingOnControlPlanes"],
      "no node may run pods; set it to true in the stack file, or add a node with the role worker",
    );
  }
  if (!URL.canParse(endpoint))
    wrong(["endpoint"], "expected a host name or an address, and a port up to 65535");
  const worker = nodes.find(
    ({ role, address }) => role === "worker" && endpoint.startsWith(`https://${address}:`),
  );
  if (worker)
    wrong(
      ["endpoint"],
      `is the address of the worker ${worker.hostname}, which runs no API server`,
    );
  const pair = pairProblem(talosVersion, kubernetesVersion);
  if (pair) wrong(["kubernetesVersion"], `${pair}; declared is Talos ${talosVersion}`);
  const takesExpressions = minorOf(talosContract) >= minorOf("v1.14");
  for (const [index, { installDisk }] of nodes.entries()) {
    if (takesExpressions && typeof installDisk !== "string")
      wrong(
        ["nodes", index, "installDisk"],
        "with contract v1.14 or newer it is an expression, for example disk.serial == 'S6B0NX0W'",
      );
    if (!takesExpressions && typeof installDisk === "string" && !installDisk.startsWith("/"))
      wrong(
        ["nodes", index, "installDisk"],
        "with a contract before v1.14 it is a selector, for example { serial: S6B0NX0W }",
      );
  }
  if (minorOf(talosContract) > minorOf(talosVersion)) {
    wrong(
      ["talosContract"],
      `is newer than talosVersion ${talosVersion}; it is the version that the cluster was made with`,
    );
  }
}

/** The JSON Schema of `Pulumi.<stack>.yaml`, by which editors complete and check it. */
export function stackFileSchema(project: string): object {
  const { properties = {}, required = [] } = z.toJSONSchema(clusterSchema, {
    io: "input",
    target: "draft-7",
  });
  const prefixed = (key: string) => `${project}:${key}`;
  return {
    $schema: "http://json-schema.org/draft-07/schema#",
    title: `A stack of ${project}`,
    type: "object",
    properties: {
      config: {
        type: "object",
        properties: Object.fromEntries(
          Object.entries(properties).map(([key, schema]) => [prefixed(key), schema]),
        ),
        required: required.map(prefixed),
        // Keys of other projects and of providers are Pulumi's affair.
        patternProperties: { [`^(?!${project}:).+:`]: true },
        additionalProperties: false,
      },
    },
  };
}

/** Warnings about what is allowed, but probably not meant. */
export function clusterWarnings({ nodes, talosVersion }: Cluster): Problem[] {
  const members = nodes.filter(({ role }) => role === "controlplane").length;
  const even = `${members} control plane nodes survive no more losses than ${members - 1}: declare ${members - 1} or ${members + 1}`;
  const unknown = `${talosVersion} is newer than ${newestTalos}, which this program was tried with: see its release notes for what changed`;
  return [
    ...(members % 2 === 0 ? [{ path: "nodes", repair: even }] : []),
    ...(minorOf(talosVersion) > minorOf(newestTalos)
      ? [{ path: "talosVersion", repair: unknown }]
      : []),
  ];
}

/** A secrets file, or a command that prints one. */
export type SecretsSource = Cluster["secrets"];

/** Returns the secrets source of a stack file's values, without validating the other keys. */
export const secretsSourceOf = ({ secrets }: Record<string, unknown>): SecretsSource =>
  parseWith(clusterSchema.shape.secrets, secrets, "phoebe:secrets");
