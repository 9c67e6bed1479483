/** Waits until the LoadBalancer Services that a rollout has created have an address. */

import type { Service } from "../../clients/kubernetes/types.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import { type Baseline, releasesIn } from "../model/baseline.ts";
import { type Condition, condition, messagesOf, retryUnlessMet } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { warn } from "../model/events.ts";
import { waitUpTo } from "../model/wait.ts";
import { listItems, withApi } from "../observe/kubernetes.ts";
import { StopError } from "../stop/error.ts";
import { repair, undoReleases } from "../stop/remedy.ts";

/** A Service of a changed release, or a changed Service, that has no address. */
interface PendingService {
  /** The name of its entry in the baseline. */
  readonly owner: string;
  readonly fault: Condition;
  /** Whether the rollout has created it, and another Service of its class has an address. */
  readonly isExpected: boolean;
}

/**
 * Waits for the address of each new LoadBalancer Service, if the cluster is known to assign
 * addresses. Otherwise a load balancer may be yet to come, for example from Flux, so a Service
 * without an address only causes a warning.
 *
 * @throws {StopError} If an expected address has not come within `phoebe:nodeTimeout`.
 */
export async function awaitAddresses(context: Context, baseline: Baseline): Promise<void> {
  const read = async () => {
    const services = await withApi(context, (api) => listItems<Service>(api, "/api/v1/services"));
    return findPending(services, baseline, allowedIn(context));
  };
  const expectedIn = (all: readonly PendingService[]) => all.filter(({ isExpected }) => isExpected);
  let pending = await read();
  if (expectedIn(pending).length > 0) {
    await waitUpTo(context, context.cluster.nodeTimeoutSeconds, "a Service's address", async () => {
      pending = await read();
      retryUnlessMet(expectedIn(pending).map(({ fault }) => fault));
    });
  }

  const failed = expectedIn(pending);
  const [first] = failed;
  if (!first) {
    for (const { fault } of pending) warn(context, { text: fault.message });
    return;
  }
  const faults = failed.map(({ fault }) => fault);
  const { allow } = context.overrides;
  throw new StopError({
    code: "release-not-ready",
    about: first.owner,
    facts: messagesOf(faults),
    remedies: [
      repair("Check that an address pool selects the Service, and has a free address."),
      undoReleases(releasesIn(baseline), allow),
      ...allowFaults(faults, allow),
    ],
  });
}

const hasAddress = ({ status }: Service): boolean => !!status?.loadBalancer?.ingress?.length;

function findPending(
  services: readonly Service[],
  baseline: Baseline,
  allow: readonly string[],
): PendingService[] {
  const all = services.filter(({ spec }) => spec.type === "LoadBalancer");
  const servedClasses = all.filter(hasAddress).map(({ spec }) => spec.loadBalancerClass);
  return all.flatMap((service) => {
    const { namespace, name, annotations, creationTimestamp = "" } = service.metadata;
    const part = `${namespace}/${name}`;
    // Any tenant can write Helm's annotations, so they only count in the release's own namespace.
    const owners = [
      `Service/${part}`,
      `${namespace}/${annotations?.["meta.helm.sh/release-name"]}`,
    ];
    const owner = owners.find((each) => releasesIn(baseline).includes(each));
    if (!owner || hasAddress(service)) return [];

    const fault = condition({ kind: "workload", name: "Service", part }, "LoadBalancerAnswers", {
      reason: "NoAddress",
      message: `Service ${part} has the type LoadBalancer, but has got no address`,
    });
    if (withoutAllowed([fault], allow).length === 0) return [];
    const isNew = Date.parse(creationTimestamp) / 1000 >= Math.floor(baseline.updatedAt);
    const isExpected = isNew && servedClasses.includes(service.spec.loadBalancerClass);
    return [{ owner, fault, isExpected }];
  });
}
