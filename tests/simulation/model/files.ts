/** The files on a fake machine, as Talos lists them. */
import type { FileEntry } from "../../../lib/clients/talos/api.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";

const fileBytes = 2_000_000;

/** What every node has. A trailing slash makes an empty directory. */
const systemFiles = [
  "/opt/cni/bin/cilium-cni",
  "/var/lib/containerd/meta.db",
  "/var/lib/kubelet/cpu_manager_state",
  "/var/lib/kubelet/pods/1/volumes/data",
  "/var/log/kubelet.log",
  "/var/log/pods/0.log",
  "/var/mnt/media/",
];

function filesOf({ storage }: Cluster, machine: Machine): string[] {
  // A replica on the data disk does not show on a new installation until its volume is mounted.
  const isUnmounted = (path: string) =>
    path.startsWith("/var/mnt/media/") &&
    !machine.hasKubeletCertificate &&
    !machine.volumes.isReady("u-media");
  const directories = [
    ...machine.volumePaths,
    ...storage.sharedPathsOn(machine).filter((path) => !isUnmounted(path)),
    ...(machine.etcdData ? ["/var/lib/etcd/member"] : []),
  ];
  const data = directories.map((directory) => `${directory}/data`);
  return [...systemFiles, ...data, ...machine.volumes.looseFiles];
}

/** The entries of a directory. Undefined if it does not exist. */
export function listFiles(cluster: Cluster, machine: Machine, path: string) {
  if (!machine.hasMountedVar) return path === "/var" ? [] : undefined;
  const below = filesOf(cluster, machine).filter((file) => file.startsWith(`${path}/`));
  const entries = new Map<string, FileEntry>();
  for (const file of below) {
    const [name = "", ...rest] = file.slice(path.length + 1).split("/");
    const type = rest.length > 0 ? "directory" : "file";
    if (name) entries.set(name, { name, type, bytes: fileBytes });
  }
  return below.length > 0 ? [...entries.values()] : undefined;
}

/** The bytes in a file, or below a directory. */
export function diskUsage(cluster: Cluster, machine: Machine, path: string): number {
  const files = filesOf(cluster, machine).filter((file) => `${file}/`.startsWith(`${path}/`));
  if (files.length === 0) throw new ClientError("unavailable", `lstat ${path}: no such file`);
  return fileBytes * files.length;
}
