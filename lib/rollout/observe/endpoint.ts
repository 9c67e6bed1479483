/**
 * Checks that the cluster's endpoint answers. Users' kubeconfigs point to the endpoint, but phoebe
 * connects to the nodes directly, and would not otherwise notice an outage.
 */

import { virtualIpsIn } from "../../machine-config/network.ts";
import { endpointIn } from "../../machine-config/parse.ts";
import { hostOf } from "../../util/address.ts";
import { type Condition, condition, type Subject } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import { mayProbe } from "../model/probe-subnet.ts";

/**
 * Reads `EndpointAnswers` for the endpoint in a control plane node's config. The list is empty if
 * the config has no endpoint, or phoebe may not contact its host.
 *
 * Only `VirtualIpDown` is certainly a fault of the config. Any other endpoint may need a router, a
 * DNS record or something that Flux installs.
 */
export async function readEndpoint(
  context: ReadContext,
  config: string,
  subject: Subject,
): Promise<Condition[]> {
  const url = endpointIn(config);
  if (!url || !mayProbe(context, hostOf(url))) return [];
  const message = `the cluster's endpoint ${url} does not answer`;
  const fault = virtualIpsIn(config).includes(hostOf(url))
    ? {
        reason: "VirtualIpDown",
        message: `${message} (check the link of this virtual IP, and the route to it from here)`,
      }
    : { reason: "NoAnswer", message };
  return [condition(subject, "EndpointAnswers", !(await context.canConnect(url)) && fault)];
}
