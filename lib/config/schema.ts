/**
 * The keys of `Pulumi.<stack>.yaml`. The descriptions are user documentation: editors show them,
 * and the reference is generated from them. After a change, run `npm run generate:schema`.
 */

import { isIP } from "node:net";
import { z } from "zod";
import { storageSystems } from "../storage/systems.ts";
import { normalizeAddress } from "../util/address.ts";
import { parseWith } from "../util/config-error.ts";
import { dnsLabel } from "../util/strings.ts";
import { minorPattern, versionPattern } from "../util/versions.ts";
import { defaultSeconds } from "./defaults.ts";
import { healthCheckSchema } from "./health-checks.ts";
import { maintenanceSchema } from "./maintenance.ts";
import { findOverrideProblem } from "./overrides.ts";
import { pinSchema } from "./pin.ts";

/** The Image Factory that Sidero Labs hosts. */
export const officialFactory = "https://factory.talos.dev";

const stringMatching = (pattern: RegExp, error: string) =>
  z.string({ error }).regex(pattern, { error });
const hostname = () =>
  stringMatching(dnsLabel, "expected at most 63 lowercase letters, digits and dashes");
const path = () =>
  stringMatching(
    /^(?!\/)(?!.*\.\.).+$/,
    "expected a path inside the project, without .. and not absolute",
  );
const anyPath = () =>
  z
    .string()
    .min(1)
    .refine((value) => !value.includes("\0"), { error: "is not a valid path" });
const flag = () => z.boolean({ error: "expected true or false" });
const count = () => z.int({ error: "expected a positive integer" }).min(1);
const ipAddress = () => {
  const error = "expected an IP address without a prefix length, such as 10.60.0.10 or fd00::10";
  return z
    .string({ error })
    .refine((value) => isIP(value) && !value.includes("%"), { error })
    .overwrite(normalizeAddress);
};
const version = (example: string) =>
  stringMatching(versionPattern, `expected a version such as ${example}`);

const partitionPattern =
  /^\/dev\/((s|v|xv|h)d[a-z]+\d+|(nvme\d+n|mmcblk)\d+p\d+|disk\/.*-part\d+)$/;
const diskError =
  "expected a device such as /dev/nvme0n1, or an expression such as disk.serial == 'S6B0NX0W'";
const disk = stringMatching(/^\/dev\/\S+$|\bdisk\./, diskError).refine(
  (device) => !partitionPattern.test(device),
  {
    error: "expected a whole disk; this is a partition",
  },
);

/** The same fields as Talos's `machine.install.diskSelector`. */
const diskSelector = z.strictObject({
  size: z.string().optional().describe("A size or a comparison, such as `>= 500GB`."),
  name: z.string().optional().describe("The name in `/sys/block/<device>/device/name`."),
  model: z.string().optional().describe("The model, as shown by `talosctl get disks`."),
  serial: z.string().optional().describe("The serial number."),
  modalias: z.string().optional().describe("The kernel module alias, such as `scsi:t-0x00`."),
  uuid: z.string().optional().describe("The UUID in `/sys/block/<device>/uuid`."),
  wwid: z.string().optional().describe("The World Wide Identifier."),
  type: z
    .enum(["ssd", "hdd", "nvme", "sd"], { error: "expected ssd, hdd, nvme or sd" })
    .optional()
    .describe("The kind of disk."),
  busPath: z.string().optional().describe("The bus path, such as `/pci0000:00/0000:00:17.0/*`."),
});

const platform = () =>
  stringMatching(/^[a-z][a-zA-Z-]*$/, "expected a Talos platform such as metal, nocloud or hcloud");

const nodeSchema = z.strictObject(
  {
    hostname: hostname().describe("The node's name in Talos and Kubernetes. Must be unique."),
    role: z
      .enum(["controlplane", "worker"], { error: "expected controlplane or worker" })
      .describe("The node's role. To change it, remove the node and add it again."),
    address: ipAddress().describe(
      "The IPv4 or IPv6 address at which phoebe reaches the node. You assign it to the machine " +
        "yourself, with a DHCP reservation or a patch. With `from-program`, your Pulumi program " +
        "passes it to `TalosCluster`.",
    ),
    maintenanceAddress: ipAddress()
      .optional()
      .describe(
        "The machine's address in maintenance mode, if it differs from `address`. phoebe sends " +
          "the first config there, and that config must assign `address`.",
      ),
    pin: pinSchema
      .optional()
      .describe(
        "Identifies the machine by its hardware. Unless it reports all of these identifiers, " +
          "the run stops before it changes anything. A pin protects you from mistakes, but not " +
          "from an attacker.",
      ),
    installDisk: z
      .union([disk, diskSelector], { error: diskError })
      .describe(
        "The disk that the installation of Talos erases. Specify a device such as " +
          "`/dev/nvme0n1`, a CEL expression such as `disk.serial == 'S6B0NX0W'` (Talos 1.14 or " +
          "newer), or a legacy selector such as `{ serial: S6B0NX0W }`.",
      ),
    arch: z
      .enum(["amd64", "arm64"], { error: "expected amd64 or arm64" })
      .optional()
      .describe(
        "The CPU architecture. Defaults to `arm64` if the node's schematic has a board's " +
          "overlay, and otherwise to `amd64`.",
      ),
    generation: count()
      .default(1)
      .describe(
        "Increase this number to reinstall a node that is back in maintenance mode. That " +
          "allows phoebe to erase Talos's own partitions on `installDisk`.",
      ),
    eraseData: z
      .array(z.string({ error: "expected the ID that the preview shows, in quotes" }), {
        error: "expected a list of the IDs that the preview shows",
      })
      .optional()
      .describe(
        "The partitions and disks that an installation or a volume may erase, and the " +
          "directories whose files a volume may hide. List the IDs that the preview shows.",
      ),
    talosVersion: stringMatching(
      versionPattern,
      "expected a full version with its v, for example v1.14.1",
    )
      .optional()
      .describe(
        "Replaces the cluster's `talosVersion`, for example to try an upgrade on one node.",
      ),
    paused: flag()
      .default(false)
      .describe(
        "If `true`, phoebe leaves this node alone, and continues even if it is unreachable. A " +
          "paused control plane node prevents upgrades of Kubernetes.",
      ),
    reboot: z
      .enum(["kexec"], { error: "expected kexec; omit the key to reboot through the firmware" })
      .optional()
      .describe(
        "Set this to `kexec` to bypass a firmware that hangs during a reboot. By default, " +
          "phoebe power-cycles the node.",
      ),
    groups: z
      .array(hostname(), { error: "expected a list of names, such as [gpu, storage]" })
      .refine((names) => new Set(names).size === names.length, { error: "lists a group twice" })
      .default([])
      .describe(
        "The node's groups, such as `[gpu, storage]`. It gets their patches in this order.",
      ),
    schematic: path().optional().describe("Replaces the cluster's `schematic`."),
    secureBoot: flag().optional().describe("Replaces the cluster's `secureBoot`."),
    platform: platform().optional().describe("Replaces the cluster's `platform`."),
  },
  { error: "expected a mapping with hostname, role, address and installDisk" },
);

const secretsCommand = z.strictObject({
  command: z
    .array(z.string().min(1))
    .min(1)
    .describe(
      "A program that prints the cluster's secrets, and its arguments. It runs without a " +
        "shell.",
    ),
});

const secretsInConfig = z.strictObject({
  bundle: z
    .string()
    .min(1)
    .describe("The content of a secrets file, as a `secure:` value that Pulumi has encrypted."),
});

/**
 * Settings for a throwaway copy of a cluster, which runs in the same project as the original. They
 * are honoured in any stack file, but are left out of the editor's schema and the reference.
 */
const testClusterSettings = {
  /** A git-ignored JSON file of values by secret reference, which replaces 1Password and SOPS. */
  secretValuesFile: path().optional(),
  /** False if `chartMirror` repackages charts, so that they cannot match a release's `digest`. */
  verifyChartDigests: flag().optional(),
  /** The directory for `.charts/`, `.factory/` and the logs, instead of the project's. */
  cacheDir: path().optional(),
};

/** The keys of a stack file. */
export const clusterSchema = z.strictObject({
  clusterName: hostname().describe(
    "The cluster's name in the machine configs, the kubeconfig and the names of snapshots.",
  ),
  endpoint: stringMatching(
    // `parseCluster` replaces `from-program`, so only editors meet it here.
    /^(from-program|https:\/\/([^/:@\s]+|\[[\da-fA-F:.]+\]):\d{1,5})$/,
    "expected https://<host>:<port> without a path, such as https://10.80.0.8:6443 or " +
      "https://[fd00::8]:6443",
  )
    .refine((url) => URL.canParse(url), {
      error: "expected a valid host and a port up to 65535",
      when: ({ issues }) => issues.length === 0,
    })
    .describe(
      "The URL of the Kubernetes API, as `https://<host>:<port>`. The host is a control plane " +
        "node, a virtual IP or a load balancer. Write an IPv6 address in brackets. With " +
        "`from-program`, your Pulumi program passes it to `TalosCluster`.",
    ),
  talosVersion: version("v1.14.1").describe(
    "The Talos version, such as `v1.15.0`. Raise it to upgrade, by at most one minor version.",
  ),
  talosContract: stringMatching(
    minorPattern,
    "expected a major and minor version such as v1.13",
  ).describe(
    "The Talos minor version that the cluster was created with, such as `v1.15`. It " +
      "selects the format and defaults of machine configs, like `talosctl gen config " +
      "--talos-version`. Leave it unchanged when you upgrade Talos.",
  ),
  kubernetesVersion: version("v1.37.3").describe(
    "The Kubernetes version, such as `v1.37.3`. Raise it to upgrade, by at most one minor " +
      "version. You cannot revert a minor upgrade.",
  ),
  nodes: z
    .array(nodeSchema, { error: "expected a list of nodes" })
    .min(1, { error: "expected at least one node" })
    .describe(
      "The nodes, including at least one control plane node. Deleting an entry never resets " +
        "its machine.",
    ),
  secrets: z
    .union([anyPath(), secretsCommand, secretsInConfig], {
      error: "expected a file from `talosctl gen secrets`, or { command: [program, argument, …] }",
    })
    .optional()
    .describe(
      "The cluster's certificates and keys, in the format of `talosctl gen secrets`: a file, " +
        "a command that prints them, or a secret of the stack's config. A file must contain " +
        "1Password references, be encrypted with SOPS, or be ignored by git. Defaults to " +
        "`stacks/<clusterName>/talsecret.yaml`.",
    ),
  imageFactoryUrl: stringMatching(
    /^https?:\/\/[^/@\s]+$/,
    `expected a URL without a path or a login, for example ${officialFactory}. phoebe does not ` +
      "support an Image Factory that needs a login",
  )
    .refine((url) => URL.canParse(url), {
      error: "expected a valid host and a port up to 65535",
      when: ({ issues }) => issues.length === 0,
    })
    .default(officialFactory)
    .describe(
      "The Image Factory for the schematics and installer images. It must not need a login.",
    ),
  chartMirror: stringMatching(
    /^(https?:\/\/[^@\s]+[^/@\s]|[^:@\s]+)$/,
    "expected a chart repository URL without a trailing slash, or a directory of chart archives",
  )
    .optional()
    .describe(
      "A Helm repository's URL, or a directory of `<chart>-<version>.tgz` archives, from which " +
        "phoebe fetches all charts.",
    ),
  secureBoot: flag()
    .default(false)
    .describe("Whether to install Talos with SecureBoot. Set this before you install the nodes."),
  platform: platform()
    .default("metal")
    .describe(
      "The Talos platform, such as `metal`, `nocloud` or `hcloud`. It must match the image " +
        "that the machines were created from.",
    ),
  allowSchedulingOnControlPlanes: flag()
    .optional()
    .describe(
      "Whether ordinary pods may run on control plane nodes. By default, they may only while " +
        "the cluster has no workers. To keep them there, set this to `true` before you add the " +
        "first worker.",
    ),
  maxUnavailableWorkers: count()
    .default(1)
    .describe(
      "How many workers phoebe changes at the same time. Workers still reboot one at a time if " +
        "you have health checks, replicated storage, or a storage driver that might replicate " +
        "data.",
    ),
  minReadySeconds: z
    .int({ error: "expected a number of seconds, or 0" })
    .min(0)
    .default(defaultSeconds.minReady)
    .describe(
      "How long a node has to stay healthy, without restarting, after a change that reboots it " +
        "or may restart a service. phoebe also waits this long after the last changed Helm " +
        "release or manifest.",
    ),
  healthChecks: z
    .array(healthCheckSchema, { error: "expected a list of checks" })
    .default([])
    .describe(
      "Conditions on Kubernetes objects that must be true before phoebe drains a node. They " +
        "add to those in `Pulumi.yaml`, and have the same keys as tuppr's.",
    ),
  maintenance: maintenanceSchema
    .optional()
    .describe(
      "When `phoebe ci up` may begin to reboot a node, or to restart services or pods. The keys " +
        "are the same as tuppr's. The windows do not hold back a run in a terminal, or a revert.",
    ),
  follows: z
    .union(
      [
        stringMatching(/^[\w.-]+$/, "expected the name of a stack, such as staging"),
        z.strictObject({
          stack: stringMatching(
            /^[\w.-]+$/,
            "expected the name of a stack, such as staging",
          ).describe("The stack that goes first."),
          for: stringMatching(
            /^(\d+(\.\d+)?[smhd])+$/,
            "expected a duration, such as 48h",
          ).describe("How long that stack must have run a change, such as `48h`."),
        }),
      ],
      { error: "expected the name of a stack, or { stack: staging, for: 48h }" },
    )
    .optional()
    .describe(
      "Another stack of the project, such as `staging`. A run is refused until that stack has " +
        "passed the same shared files and versions. With `{ stack: staging, for: 48h }`, it must " +
        "also have run them for that long.",
    ),
  patches: z
    .union([path(), z.array(path())], {
      error: "expected a directory inside the project, or a list of directories",
    })
    .optional()
    .describe(
      "The directory of your machine config patches, or several that are read as one. A node " +
        "gets the patches in `global/`, then `controller/` or `worker/`, then `groups/<name>/`, " +
        "and finally `nodes/<hostname>/`. Within a folder, they apply in alphabetical order.",
    ),
  apps: z
    .union([path(), z.array(path())], {
      error: "expected a directory inside the project, or a list of directories",
    })
    .default([])
    .describe(
      "The directory of your namespaces, Helm releases and manifests, or several that are " +
        "combined in order. Even without apps, Talos's own CNI, kube-proxy and CoreDNS are " +
        "disabled unless a patch enables them.",
    ),
  schematic: path()
    .optional()
    .describe(
      "The Image Factory schematic file, which lists system extensions and kernel " +
        "arguments. By default, nodes run the standard Talos image.",
    ),
  backupDir: path()
    .default("backups")
    .describe("The directory for etcd snapshots. They contain secrets, so git must ignore it."),
  drainTimeout: count()
    .default(defaultSeconds.drainTimeout)
    .describe(
      "How many seconds a PodDisruptionBudget may block a drain, before the rollout stops " +
        "without rebooting the node. phoebe waits longer if one of the budget's pods is still " +
        "starting, or if the budget belongs to a storage system.",
    ),
  nodeTimeout: count()
    .default(defaultSeconds.nodeTimeout)
    .describe("How many seconds a node may take to boot, pull images and become healthy."),
  storageTimeout: count()
    .default(defaultSeconds.storageTimeout)
    .describe(
      "How many seconds phoebe waits for replicated storage " +
        `(${storageSystems.map(({ name }) => name).join(", ")}) to recover, and to allow a drain, ` +
        "before it takes the next node down. If the recovery makes no progress, the rollout " +
        "stops sooner.",
    ),
  allow: z
    .array(
      z
        .string({ error: "expected an override such as pdb/home/plex" })
        .superRefine((name, check) => {
          const message = findOverrideProblem(name, "stack file");
          if (message) check.addIssue({ code: "custom", message });
        }),
      { error: "expected a list such as [pdb/home/plex]" },
    )
    .default([])
    .describe(
      "Permanent overrides, such as `pdb/home/plex`. Each lets runs continue despite one " +
        "specific problem.",
    ),
  ...testClusterSettings,
});

type Settings = z.output<typeof clusterSchema>;

/** The validated settings of a stack file, with all defaults applied. */
export interface Cluster extends Settings {
  secrets: SecretsSource;
  allowSchedulingOnControlPlanes: boolean;
}

/** An entry of `nodes`. */
export type Node = Cluster["nodes"][number];

/** A secrets file, a command that prints one, or its content. */
export type SecretsSource = NonNullable<Settings["secrets"]>;

/** Returns the secrets source of a stack's settings, without validating the other keys. */
export function secretsSourceOf({ secrets, clusterName }: Record<string, unknown>): SecretsSource {
  const source = parseWith(clusterSchema.shape.secrets, secrets, "phoebe:secrets");
  return source ?? `stacks/${clusterName}/talsecret.yaml`;
}

/** Returns whether a stack file may contain `phoebe:<key>`. */
export const isSettingKey = (key: string) => key in clusterSchema.shape;

/** Decodes a setting. Pulumi passes strings as they are, and all other types as JSON. */
export function decodeSetting(key: string, value: string): unknown {
  const schema: z.ZodType | undefined = clusterSchema.shape[key as keyof Settings];
  if (!/^[[{]/.test(value) && schema?.safeParse(value).success) return value;
  try {
    return JSON.parse(value);
  } catch {
    return value;
  }
}

/** Lets a boolean or an integer be a string. Pulumi adds the quotes when it rewrites a stack file. */
function allowQuoted(schema: z.core.JSONSchema._JSONSchema): unknown {
  if (typeof schema !== "object" || (schema.type !== "boolean" && schema.type !== "integer"))
    return schema;
  const pattern = schema.type === "boolean" ? "^(true|false)$" : "^(0|[1-9][0-9]*)$";
  return { ...schema, type: [schema.type, "string"], pattern };
}

/** A value that Pulumi has encrypted, as a stack file has it. */
const secureValue = { type: "object", required: ["secure"] } as const;

/** Returns the JSON Schema of `Pulumi.<stack>.yaml`, for completion and validation in editors. */
export function stackFileSchema(project: string): object {
  const { properties = {}, required = [] } = z.toJSONSchema(clusterSchema, {
    io: "input",
    target: "draft-7",
    override({ zodSchema, jsonSchema }) {
      if (zodSchema === secretsInConfig.shape.bundle)
        Object.assign(jsonSchema, secureValue, { minLength: undefined });
    },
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
          Object.entries(properties)
            .filter(([key]) => !(key in testClusterSettings))
            .map(([key, schema]) => [prefixed(key), allowQuoted(schema)]),
        ),
        required: required.map(prefixed),
        // Keys in other namespaces, such as a provider's, are not validated.
        patternProperties: { [`^(?!${project}:).+:`]: true },
        additionalProperties: false,
      },
    },
  };
}
