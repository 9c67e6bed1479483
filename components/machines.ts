import { resolve } from "node:path";
import { setImmediate } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import * as pulumi from "@pulumi/pulumi";

/**
 * Runs the user's program that creates the machines, protects its resources and waits for them.
 *
 * @returns The names of the resources that this run creates or, in a preview, would create.
 */
export async function makeMachines(root: string, file: string): Promise<string[]> {
  const created = new Set<string>();
  const hook = new pulumi.ResourceHook("machines", ({ name }) => void created.add(name), {
    onDryRun: true,
  });

  const pending: pulumi.Resource[] = [];
  let isLoading = true;
  pulumi.runtime.registerStackTransformation(protectByDefault());
  pulumi.runtime.registerStackTransformation(({ resource, type, props, opts }) => {
    if (!isLoading || type.startsWith("pulumi:")) return undefined;
    pending.push(resource);
    const beforeCreate = [...(opts.hooks?.beforeCreate ?? []), hook];
    return { props, opts: { ...opts, hooks: { ...opts.hooks, beforeCreate } } };
  });

  await import(pathToFileURL(resolve(root, file)).href);
  do {
    await Promise.all(pending.splice(0).map(({ urn }) => new Promise((done) => urn.apply(done))));
    // An `apply` on the outputs of these resources may create more.
    await setImmediate();
  } while (pending.length > 0);
  isLoading = false;
  return [...created].sort();
}

/**
 * Protects every resource outside phoebe's components, unless it or a parent sets `protect`.
 * A callback can create a machine at any time, so this stays in effect for the whole run.
 */
function protectByDefault(): pulumi.ResourceTransformation {
  const clusterResources = new WeakSet<pulumi.Resource>();
  const unprotected = new WeakSet<pulumi.Resource>();

  return ({ resource, type, props, opts }) => {
    const { parent } = opts;
    if (type.startsWith("phoebe:") || (parent && clusterResources.has(parent))) {
      clusterResources.add(resource);
      return undefined;
    }
    // Providers and stack references hold no data.
    if (type.startsWith("pulumi:")) return undefined;

    const protect = opts.protect ?? !(parent && unprotected.has(parent));
    if (!protect) unprotected.add(resource);
    return { props, opts: { ...opts, protect } };
  };
}
