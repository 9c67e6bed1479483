/**
 * Brings API servers, controller managers and schedulers to the declared version, one node at a time.
 * Kubelets follow with their node's configuration. Killed anywhere, the next `pulumi up` begins at step 1.
 *   1. Which control plane nodes are in the cluster, and what do they run?
 *   2. Is there a way to the declared version, and a snapshot of etcd?
 *   3. When no other run is at a node, and every member of etcd is well: talosctl upgrade-k8s, which passes over
 *      what is done already
 *   4. Does every program run in the new version?
 */
import { documentsIn } from "../config/machine-config.ts";
import { bringsProxy } from "../config/talos-apps.ts";
import { kubernetesPathProblem } from "../config/versions.ts";
import { controlPlanePods } from "./cluster-health.ts";
import { etcdState, memberProblems, membersBy } from "./etcd.ts";
import { apiServer, apiServerOf, type Kubernetes, type Pod } from "./kubernetes.ts";
import { inTurn } from "./lease.ts";
import { run } from "./run.ts";
import { type BackupInput, backUp } from "./snapshot-etcd.ts";
import type { NodeInput } from "./talos.ts";
import { Failure, NotYet, nameOf, say, waitFor } from "./wait.ts";

export interface UpgradeKubernetesInput extends BackupInput {
  readonly kubernetesVersion: string;
  readonly controlPlane: readonly NodeInput[];
}

run<UpgradeKubernetesInput>(async (input, talos) => {
  const { kubernetesVersion, controlPlane } = input;
  // 1.
  const states = controlPlane.map(async (node) => {
    const is = await waitFor(nameOf(node), async () =>
      (await talos.identify(node)) === "maintenance" || (await talos.whyNotInstalled(node.address))
        ? "waiting"
        : etcdState(talos, node),
    );
    return is === "member" ? [node] : [];
  });
  const members = (await Promise.all(states)).flat();
  const [first] = members;
  if (!first) return `The cluster is new, and starts with Kubernetes ${kubernetesVersion}.`;
  const kubernetes = await waitFor("a Kubernetes API", () => firstReady(members));
  const { active } = await waitFor(nameOf(first), () => talos.configs(first.address));
  // Where a release has taken its place, an old kube-proxy may be left that nobody upgrades.
  const hasProxy = bringsProxy(documentsIn(active));
  const before = await waitFor("the control plane's programs", async () => {
    const found = await programsIn(kubernetes, hasProxy);
    if (found.length === 0) throw new NotYet("their pods are being made again");
    return found;
  });
  if (before.every((program) => versionOf(program) === kubernetesVersion))
    return `The control plane runs Kubernetes ${kubernetesVersion}.`;

  // 2.
  const problem = before
    .map((program) => kubernetesPathProblem(versionOf(program), kubernetesVersion))
    .find(Boolean);
  if (problem) throw new Failure(`Kubernetes is left as it is. ${problem}.`);
  await backUp(talos, input, first, `before-kubernetes-${kubernetesVersion}`);

  // 3. Through a node's own address: the cluster's endpoint may depend on what runs in it.
  const oldest = before
    .map(versionOf)
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }))[0];
  const flags = [
    ...[
      `--from=${oldest}`,
      `--to=${kubernetesVersion}`,
      `--endpoint=${apiServer(first.address)}`,
      "--upgrade-kubelet=false",
    ],
    ...["--with-docs=false", "--with-examples=false"],
    // By default, talosctl deletes the objects of manifests that have left the machine config.
    "--manifests-no-prune",
    // A registry of the owner's own stays.
    ...new Set(
      before.map(
        ({ name, image }) => `--${name.replace("kube-", "")}-image=${image.replace(/:[^/]*$/, "")}`,
      ),
    ),
  ];
  // Between its steps it prints manifests, in which there may be a Secret.
  const onLine = (line: string) =>
    /^( ?[<>] |[a-z])/.test(line) && !/secret|token/i.test(line) && say(line.trim());
  await inTurn(talos, first, async () => {
    await waitFor("etcd to be well", async () => {
      const problems = await memberProblems(
        talos,
        await membersBy(talos, first.address),
        first.address,
      );
      if (problems.length > 0) throw new NotYet(problems.join("; "));
    });
    await talos
      .call(first.address, ["upgrade-k8s", ...flags], { timeout: 4 * 3600, onLine })
      .catch((error: Error) => {
        throw new Failure(
          `Kubernetes ${kubernetesVersion} does not run everywhere yet: ${error.message.slice(0, 300)} Running pulumi up again carries on.`,
        );
      });
  });

  // 4.
  await waitFor(`the control plane to run Kubernetes ${kubernetesVersion}`, async () => {
    const old = (await programsIn(kubernetes, hasProxy)).find(
      (program) => versionOf(program) !== kubernetesVersion,
    );
    if (old) throw new NotYet(`${old.where} runs ${versionOf(old)}`);
    for (const node of members) await apiServerOf(talos, node.address);
  });
  return `The control plane was upgraded to Kubernetes ${kubernetesVersion}: ${members.map(nameOf).join(", ")}.`;

  async function firstReady(nodes: readonly NodeInput[]): Promise<Kubernetes> {
    const answers = await Promise.allSettled(nodes.map((node) => apiServerOf(talos, node.address)));
    const ready = answers.find((answer) => answer.status === "fulfilled");
    if (ready) return ready.value;
    throw new NotYet(
      answers
        .map((answer) =>
          answer.status === "rejected" ? String((answer.reason as Error).message) : "",
        )
        .join("; "),
    );
  }
});

interface Program {
  readonly name: string;
  readonly image: string;
  readonly where: string;
}

/** All that upgrade-k8s upgrades: a run that was killed may have left kube-proxy behind. */
async function programsIn(kubernetes: Kubernetes, hasProxy: boolean): Promise<Program[]> {
  interface DaemonSet {
    spec: { template: { spec: Pod["spec"] } };
  }
  const [pods, proxy] = await Promise.all([
    controlPlanePods(kubernetes),
    hasProxy &&
      kubernetes.find<DaemonSet>("/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"),
  ]);
  const found = pods.map(({ metadata, spec }) => ({
    name: metadata.labels?.["k8s-app"] ?? "",
    where: metadata.name,
    spec,
  }));
  if (proxy)
    found.push({ name: "kube-proxy", where: "kube-proxy", spec: proxy.spec.template.spec });
  return found.map(({ name, where, spec }) => ({
    name,
    where,
    image: spec.containers.find((one) => one.name === name)?.image ?? "",
  }));
}

const versionOf = ({ image }: Program) => /:(v\d+\.\d+\.\d+)/.exec(image)?.[1] ?? "another image";
