/**
 * The paths that a wipe may erase without asking, because a node recreates their content. Anything
 * else is data. A `*` stands for any characters within one name.
 */
import { posix } from "node:path";
import { documentsIn } from "../../../machine-config/parse.ts";
import { readAll } from "../../../machine-config/read.ts";
import { matchesWildcard } from "../../../util/strings.ts";
import { valueAt } from "../../../util/values.ts";

const disposable = [
  // Talos and images. /var/system/overlays has the writable layer of /opt, whose files are checked
  // under /opt instead. See system_volumes.go in Talos's
  // internal/app/machined/pkg/controllers/block.
  "/var/lib/containerd",
  "/var/lib/etcd.snapshot",
  "/var/run",
  "/var/system/overlays",
  "/opt/containerd",
  "/opt/nri",
  // The kubelet's own files. The kubelet sees only this part of /var, so users keep volumes there too.
  "/var/lib/kubelet/*_manager_state",
  "/var/lib/kubelet/*_pods_state",
  "/var/lib/kubelet/device-plugins",
  "/var/lib/kubelet/graceful_node_shutdown_state",
  "/var/lib/kubelet/image_manager",
  "/var/lib/kubelet/pki",
  "/var/lib/kubelet/plugins",
  "/var/lib/kubelet/plugins_registry",
  "/var/lib/kubelet/pod-resources",
  "/var/lib/kubelet/pods",
  "/var/lib/kubelet/seccomp",
  // The logs of Talos's services, of the API server and of pods.
  "/var/log/*.log",
  "/var/log/*.log.1",
  "/var/log/audit",
  "/var/log/containers",
  "/var/log/pods",
  // CNIs.
  "/opt/cni",
  "/var/lib/calico",
  "/var/lib/cni",
  "/var/lib/kube-router",
  "/var/log/calico",
  "/var/log/kube-ovn",
  // The mounts of the services in https://github.com/siderolabs/extensions.
  "/var/lib/iscsi",
  "/var/lib/nfs/statd",
  "/var/lib/rpcbind",
  // What storage drivers keep beside their volumes: programs, logs and generated settings.
  // The first two are where Piraeus and democratic-csi put /etc/lvm and /etc/iscsi on Talos.
  "/var/etc/lvm",
  "/var/iscsi",
  "/var/lib/cephcsi",
  "/var/lib/drbd",
  "/var/lib/linstor.d",
  "/var/lib/longhorn/engine-binaries",
  "/var/lib/longhorn/logs",
  "/var/lib/longhorn/longhorn-disk.cfg",
  "/var/lib/rook/*.csi.ceph.com",
  "/var/lib/rook/exporter",
  // The positions and buffers of log shippers, and the peers of an image mirror.
  "/var/fluent-bit",
  "/var/lib/alloy",
  "/var/lib/filebeat-*data",
  "/var/lib/fluent-bit",
  "/var/lib/metricbeat-*data",
  "/var/lib/otelcol",
  "/var/lib/promtail",
  "/var/lib/spegel",
  "/var/lib/vector",
  "/var/lib/vl-collector",
  "/var/log/*.pos",
  "/var/log/flb_*.db*",
];

/**
 * The keys of the VPN extensions. They are disposable only together with the node's config: a node
 * that goes on without them gets another VPN address, or none until it is authorized again.
 */
export const identityPaths = ["/var/lib/netbird", "/var/lib/tailscale", "/var/lib/zerotier-one"];

/** Returns the disposable paths of a node, which include the files that its config writes. */
export function disposablePathsOf(config: string): string[] {
  const files = readAll(documentsIn(config), "files").map((file) =>
    posix.resolve("/", String(valueAt(file, "path"))),
  );
  // Talos writes a file that is outside /var below /var, and mounts it from there.
  return [...disposable, ...files.map((path) => (path.startsWith("/var/") ? path : `/var${path}`))];
}

/**
 * Says where an absolute path is relative to a pattern or another path. `above` means that the path
 * is a parent directory of the pattern, and `apart` that neither contains the other.
 */
export function relate(path: string, pattern: string): "same" | "inside" | "above" | "apart" {
  const names = path.split("/");
  const wanted = pattern.split("/");
  if (
    !wanted
      .slice(0, names.length)
      .every((glob, index) => matchesWildcard(glob, names[index] as string))
  )
    return "apart";
  if (names.length === wanted.length) return "same";
  return names.length > wanted.length ? "inside" : "above";
}

/** Whether a path is the same as a pattern, or inside it. */
export const isWithin = (path: string, pattern: string) =>
  ["same", "inside"].includes(relate(path, pattern));
