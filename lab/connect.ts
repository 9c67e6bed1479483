/** Connects to a lab's cluster without Pulumi. */
import type { Kubernetes } from "../lib/clients/kubernetes/client.ts";
import { type OpenedStack, openStack, readStack } from "../lib/config/load.ts";
import { kubernetesCredentials, talosCredentials } from "../lib/config/secrets/certificates.ts";
import { readStackFile } from "../lib/config/settings.ts";
import { connect, type RealContext } from "../lib/rollout/connect.ts";
import { settingsOf } from "../lib/rollout/declare.ts";
import type { NodeRef } from "../lib/rollout/model/declared.ts";

/** Identifies a stack in a lab. */
export interface LabStack {
  /** The lab's folder. */
  readonly folder: string;
  readonly stack: string;
  /** The folder of the stack's files. */
  readonly project: string;
}

/** Clients for a lab's cluster, which need not exist yet. */
export interface LabConnection {
  /** The stack with its secrets resolved. */
  readonly stack: OpenedStack;
  /** The API clients and cluster settings that the functions in `lib/rollout/` take. */
  readonly context: RealContext;
  /** The first control plane node. */
  readonly node: NodeRef;
  /** That node's API server. */
  readonly api: Kubernetes;
}

/** Loads the lab's copy of a stack file, and issues credentials from its secrets. */
export async function connectToLab(lab: LabStack, signal?: AbortSignal): Promise<LabConnection> {
  const file = `Pulumi.${lab.stack}.yaml`;
  const declared = await readStack(lab.project, file, readStackFile(lab.folder, file));
  const stack = await openStack(lab.project, declared, { charts: false });
  const context = connect(settingsOf(stack), {
    talos: talosCredentials(stack.bundle),
    kubernetes: kubernetesCredentials(stack.bundle),
    signal,
    log: () => {},
  });
  const node = context.cluster.controlPlane[0] as NodeRef;
  return { stack, context, node, api: context.kubernetes(node.address) };
}
