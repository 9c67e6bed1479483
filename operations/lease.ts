import { hostname, userInfo } from "node:os";
import { anyApiServer, connected, type Kubernetes } from "./kubernetes.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, stopped, waitFor } from "./wait.ts";

/**
 * The Lease kube-system/phoebe. Only who holds it takes a node away, so that two runs never take two of them:
 * both would hear from etcd that it can spare one.
 */
const leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const path = `${leases}/phoebe`;

/** For how many seconds it is held without being renewed. */
const duration = 120;

interface Lease {
  readonly metadata: { readonly name: string; readonly resourceVersion?: string };
  readonly spec: {
    readonly holderIdentity?: string;
    readonly leaseDurationSeconds: number;
    readonly renewTime: string;
  };
}

/**
 * Does something to a node while nobody else changes one. It is given a function that throws if its turn was lost, and none where
 * Kubernetes is down.
 */
export async function inTurn<T>(
  talos: Talos,
  node: NodeInput,
  run: (assertTurn?: () => Promise<void>) => Promise<T>,
): Promise<T> {
  let kubernetes: Kubernetes;
  const holder = `${node.hostname}, by ${userInfo().username}@${hostname()}, process ${process.pid}`;
  const wanted = (resourceVersion?: string, holderIdentity = holder): Lease => ({
    metadata: { name: "phoebe", resourceVersion },
    spec: {
      holderIdentity,
      leaseDurationSeconds: duration,
      renewTime: new Date().toISOString().replace("Z", "000Z"),
    },
  });
  // The API server refuses a change of another version than the one that was read.
  const put = (lease: Lease, atTheEnd = false) =>
    kubernetes.request<Lease>(path, { method: "PUT", body: lease, atTheEnd });

  // Clocks may differ, so it counts for how long a Lease has been seen to stay the same.
  let seen = { version: "", since: 0 };
  const take = async (): Promise<Lease> => {
    const found = await kubernetes.find<Lease>(path);
    if (!found) return kubernetes.request<Lease>(leases, { method: "POST", body: wanted() });
    const { resourceVersion: version = "" } = found.metadata;
    if (seen.version !== version) seen = { version, since: performance.now() };
    const { holderIdentity: other = "" } = found.spec;
    if (other && !isDead(other) && performance.now() - seen.since < duration * 1000)
      throw new NotYet(
        `another run is at ${other}. If that run is dead, it goes on in ${duration} s`,
      );
    return put(wanted(version));
  };

  try {
    kubernetes = await waitFor("a Kubernetes API", () => anyApiServer(talos, node), { times: 0.1 });
  } catch (error) {
    // What is about to be done may mend it. Nobody else can take a turn either.
    if (!(error instanceof Failure) || stopped.aborted) throw error;
    say(`${error.message} Going on without it`);
    return run();
  }
  await waitFor(`the turn of ${nameOf(node)}`, take, { timeout: Number.POSITIVE_INFINITY });
  const renew = async (holderIdentity?: string, atTheEnd = false) => {
    const { spec, metadata } = await kubernetes.request<Lease>(path, { atTheEnd });
    if (spec.holderIdentity !== holder)
      throw new Failure(
        `${nameOf(node)} is left as it is: another run took its turn. Run pulumi up again when that one has ended.`,
      );
    await put(wanted(metadata.resourceVersion, holderIdentity), atTheEnd);
  };
  const keep = async () => {
    kubernetes = await anyApiServer(talos, node);
    await renew();
  };
  // The API may be away together with the node. Whether the turn was lost is asked before anything is done.
  const timer = setInterval(() => void keep().catch(() => {}), (duration / 6) * 1000).unref();
  try {
    return await run(() => waitFor("its turn to be renewed", keep));
  } finally {
    clearInterval(timer);
    // The one that was last asked may be away with the node. If none answers, the turn runs out by itself.
    for (const server of await connected()) {
      kubernetes = server;
      const isBack = await renew("", true).then(
        () => true,
        () => false,
      );
      if (isBack) break;
    }
  }
}

/** Whether the holder was a process of this computer that has ended, as after a killed `pulumi up`. */
function isDead(holder: string): boolean {
  const [, host, pid] = /@(.*), process (\d+)$/.exec(holder) ?? [];
  if (host !== hostname()) return false;
  try {
    process.kill(Number(pid), 0);
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ESRCH";
  }
}
