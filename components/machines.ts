import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import * as pulumi from "@pulumi/pulumi";

/**
 * Runs the owner's file that makes the machines, and waits for all that it makes.
 * Returns the names of what is new: in a preview `pulumi up` is yet to make it.
 */
export async function makeMachines(root: string, file: string): Promise<string[]> {
  const resources: pulumi.Resource[] = [];
  const isNew = new Set<string>();
  const hook = new pulumi.ResourceHook("machines", ({ name }) => void isNew.add(name), {
    onDryRun: true,
  });
  let isOwners = true;
  pulumi.runtime.registerStackTransformation(({ resource, type, props, opts }) => {
    if (!isOwners || type.startsWith("pulumi:")) return undefined;
    resources.push(resource);
    return {
      props,
      opts: {
        ...opts,
        hooks: { ...opts.hooks, beforeCreate: [...(opts.hooks?.beforeCreate ?? []), hook] },
      },
    };
  });
  await import(pathToFileURL(resolve(root, file)).href);
  isOwners = false;
  await Promise.all(resources.map(({ urn }) => new Promise((done) => urn.apply(done))));
  return [...isNew].sort();
}
