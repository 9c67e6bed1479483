import {
  anyApiServer,
  apiServerOf,
  isReady,
  type Kubernetes,
  type KubernetesNode,
  whyNotReady,
} from "./kubernetes.ts";
import { type NodeInput, type Resource, readTable, type Talos } from "./talos.ts";
import { NotYet } from "./wait.ts";

/**
 * Throws NotYet with what is wrong with a node, after every boot and every change of its configuration.
 * MachineStatus alone is not enough: it is "ready" while a node shuts down, and before it has static pods.
 * With `previousBoot` the node has to have rebooted since. Returns its Kubernetes Node, and who was asked for it.
 */
export async function assertHealthy(
  talos: Talos,
  node: NodeInput,
  previousBoot?: string,
): Promise<{ kubernetes: Kubernetes; own: KubernetesNode }> {
  interface Machine {
    stage: string;
    status: { unmetConditions?: { name: string; reason: string }[] | null };
  }
  const isControlPlane = node.role === "controlplane";
  // 1. Talos has booted, and finds nothing missing. While it does the rest is not asked: the node is busy.
  const [machine] = await talos.get<Machine>(node.address, "machinestatus");
  const { stage, status } = machine?.spec ?? {};
  // Whether its Node is Ready is judged below: before the cluster has a network it cannot be.
  const unmet = (status?.unmetConditions ?? [])
    .filter(({ name }) => name !== "nodeReady")
    .map(({ name, reason }) => `${name}: ${reason}`);
  if (stage !== "running") unmet.unshift(`it is ${stage}`);
  if (unmet.length > 0) throw new NotYet(unmet.join("; "));
  const [boot, services, staticPods] = await Promise.all([
    talos.bootId(node.address),
    talos.call(node.address, ["service"]),
    isControlPlane ? talos.get<StaticPod>(node.address, "staticpods") : [],
  ]);
  if (boot === previousBoot) throw new NotYet("it has not rebooted yet");

  // 2. Its services run, and say that they are healthy.
  const table = readTable(services);
  for (const name of isControlPlane ? ["kubelet", "etcd"] : ["kubelet"]) {
    const { STATE: state = "not there", HEALTH: health } =
      table.find(({ SERVICE: service }) => service === name) ?? {};
    if (state !== "Running" || health !== "OK")
      throw new NotYet(`its ${name} is ${state}, health ${health}`);
  }

  // 3. Its API server is ready, and its static pods are those that Talos last wrote.
  const kubernetes = isControlPlane
    ? await apiServerOf(talos, node.address)
    : await anyApiServer(talos, node);
  const own = await kubernetes.nodeOf(node);
  if (!own) throw new NotYet("it has no Kubernetes Node yet");
  if (isControlPlane) await assertStaticPods(kubernetes, own, staticPods);

  // 4. Its Kubernetes Node is Ready, and says so of this boot.
  if (own.status.nodeInfo.bootID !== boot)
    throw new NotYet("its Node has not reported since the boot");
  const why = whyNotReady(own);
  if (why && (await hasNetwork(kubernetes))) throw new NotYet(why);
  return { kubernetes, own };
}

interface StaticPod {
  readonly metadata: { readonly name: string; readonly annotations?: Record<string, string> };
}

/** Talos puts version numbers on its static pods, which tell a new pod from the one before. */
async function assertStaticPods(
  kubernetes: Kubernetes,
  { metadata: { name } }: KubernetesNode,
  declared: readonly Resource<StaticPod>[],
): Promise<void> {
  if (declared.length === 0) throw new NotYet("Talos has not listed its static pods yet");
  const running = await kubernetes.pods(`fieldSelector=spec.nodeName%3D${name}`);
  for (const { spec } of declared) {
    const pod = running.find(({ metadata }) => metadata.name === `${spec.metadata.name}-${name}`);
    const versions = Object.entries(spec.metadata.annotations ?? {}).filter(([key]) =>
      /^talos\.dev\/.*-version$/.test(key),
    );
    if (!pod || versions.some(([key, version]) => pod.metadata.annotations?.[key] !== version)) {
      throw new NotYet(`${spec.metadata.name} does not run with its new configuration yet`);
    }
    if (!isReady(pod)) throw new NotYet(`${spec.metadata.name} is not ready`);
  }
}

/** Whether the cluster has a network plugin. Before that no Node is Ready. */
export async function hasNetwork(kubernetes: Kubernetes): Promise<boolean> {
  interface DaemonSet {
    spec: { template: { spec: { volumes?: { hostPath?: { path: string } }[] } } };
  }
  const { items } = await kubernetes.get<{ items: DaemonSet[] }>("/apis/apps/v1/daemonsets");
  return items.some(({ spec }) =>
    spec.template.spec.volumes?.some(({ hostPath }) => hostPath?.path.startsWith("/etc/cni")),
  );
}
