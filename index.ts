import * as pulumi from "@pulumi/pulumi";
import { makeMachines } from "./components/machines.ts";
import { TalosCluster } from "./components/talos-cluster.ts";
import { UserError } from "./config/errors.ts";
import { openStack, readStack } from "./config/load.ts";
import { isKey, typed } from "./config/schema.ts";
import { findRunning } from "./operations/takeover.ts";

const root = import.meta.dirname;
// The keys of the stack files begin with phoebe:, whatever the project is called.
const config = new pulumi.Config("phoebe");
const all = Object.keys(pulumi.runtime.allConfig());
const keys = all.flatMap((key) => (key.startsWith("phoebe:") ? [key.slice("phoebe:".length)] : []));
const values = Object.fromEntries(keys.map((key) => [key, typed(key, config.require(key))]));
const own = `${pulumi.getProject()}:`;
const misplaced = all
  .filter((key) => own !== "phoebe:" && key.startsWith(own) && isKey(key.slice(own.length)))
  .map(
    (key) =>
      `${key} is not read here: the cluster's keys begin with phoebe:, whatever the project is called`,
  );

// What its reader can fix is told without a stack trace.
const told = (error: unknown) => {
  throw error instanceof UserError ? new pulumi.RunError(error.message) : error;
};
const stack = await readStack(root, `Pulumi.${pulumi.getStack()}.yaml`, values)
  .then((read) => openStack(root, read))
  .catch(told);
const newMachines = stack.machines ? await makeMachines(root, stack.machines).catch(told) : [];
const running = {
  ...(await findRunning(stack, pulumi.runtime.isDryRun()).catch(told)),
  newMachines,
};
for (const warning of [...misplaced, ...stack.warnings, ...running.warnings])
  pulumi.log.warn(warning);
const cluster = new TalosCluster("cluster", stack, running);

/** For kubectl. It names the endpoint. */
export const kubeconfig = cluster.kubeconfig;
/** For talosctl. */
export const talosconfig = cluster.talosconfig;
/** Where the newest snapshot of etcd is, below the project. */
export const etcdSnapshot = cluster.etcdSnapshot;
