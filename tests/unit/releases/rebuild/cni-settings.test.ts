/** The rendered CNI has to fit the machine configs. */
import { expect, test } from "vitest";
import { stringify } from "yaml";
import type { Stack } from "../../../../lib/config/load.ts";
import { documentsIn } from "../../../../lib/machine-config/parse.ts";
import { checkKubeProxy, checkPools } from "../../../../lib/releases/rebuild/cni-settings.ts";
import type { Source } from "../../../../lib/releases/rebuild/sources.ts";
import { object, workload } from "./fixtures.ts";

const sourceOf = (...objects: object[]) =>
  ({ name: "cni", state: "known", objects }) as unknown as Source;
const cilium = (data: object) => ({ ...object("v1", "ConfigMap", "cilium-config"), data });
const pool = (cidrs: string, family = "ipv4") =>
  cilium({ ipam: "cluster-pool", [`cluster-pool-${family}-cidr`]: cidrs });
const pools = "a=ipv4-cidrs:172.20.0.0/16;ipv4-mask-size:24;ipv6-cidrs:fd00::/80";

test.each([
  ["Cilium's default pool", pool("10.0.0.0/8"), "10.0.0.11", true],
  ["Cilium's second range", pool("172.20.0.0/16 172.21.0.0/16"), "172.21.0.11", true],
  ["Cilium's IPv6 pool", pool("fd00::/104", "ipv6"), "fd00::11", true],
  [
    "one of Cilium's pools",
    cilium({ ipam: "multi-pool", "auto-create-cilium-pod-ip-pools": pools }),
    "fd00::11",
    true,
  ],
  [
    "Calico's pool",
    object("operator.tigera.io/v1", "Installation", "default", {
      calicoNetwork: { ipPools: [{ cidr: "192.168.0.0/16" }] },
    }),
    "192.168.1.11",
    true,
  ],
  ["a pool elsewhere", pool("10.0.0.0/8"), "192.0.2.11", false],
  [
    "an unused pool",
    cilium({ ipam: "kubernetes", "cluster-pool-ipv4-cidr": "10.0.0.0/8" }),
    "10.0.0.11",
    false,
  ],
])("a node is compared with %s", (_, rendered, address, overlaps) => {
  const stack = { nodes: [{ hostname: "c1", address }], configs: new Map() } as unknown as Stack;
  expect(checkPools(stack, [sourceOf(rendered)])).toMatchObject(
    overlaps ? [{ check: "address-overlap", subject: "c1" }] : [],
  );
});

const replacing = cilium({ "kube-proxy-replacement": "true" });
const relying = cilium({ "kube-proxy-replacement": "false" });
const agentPod = {
  containers: [{ env: [{ name: "KUBERNETES_SERVICE_HOST", value: "localhost" }] }],
  volumes: [{ hostPath: { path: "/etc/cni/net.d" } }],
};
const agent = workload("DaemonSet", "cilium", agentPod);
const agentForMultus = workload("DaemonSet", "cilium", {
  ...agentPod,
  initContainers: [{ image: "registry.example/cni-plugins" }],
});
const unread = { name: "other", state: "unknown" } as Source;

test.each([
  ["Cilium relies on kube-proxy", [sourceOf(relying, agent)], false, ["error"]],
  [
    "Cilium replaces kube-proxy, but needs it to find the API",
    [sourceOf(replacing)],
    false,
    ["error"],
  ],
  ["Cilium replaces kube-proxy", [sourceOf(replacing, agent)], false, []],
  ["Cilium replaces kube-proxy", [sourceOf(replacing, agent)], true, ["error"]],
  ["Cilium's pods also install other plugins", [sourceOf(replacing, agentForMultus)], false, []],
  ["Cilium relies on kube-proxy", [sourceOf(relying)], true, []],
  [
    "a release has kube-proxy",
    [sourceOf(relying), sourceOf(workload("DaemonSet", "kube-proxy"))],
    false,
    [],
  ],
  ["an unread release may have kube-proxy", [sourceOf(relying), unread], false, ["warning"]],
  ["Flannel is the CNI", [sourceOf(workload("DaemonSet", "flannel"))], false, ["warning"]],
])("Services are checked if %s (%#)", (_, sources, talosHasProxy, severities) => {
  const cluster = { proxy: { disabled: !talosHasProxy } };
  const config = documentsIn(stringify({ version: "v1alpha1", cluster }));
  expect(checkKubeProxy(config, sources).map(({ severity }) => severity)).toEqual(severities);
});
