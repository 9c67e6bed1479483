import * as pulumi from "@pulumi/pulumi";

/**
 * Returns a function that calls `create` once in each evaluation of the program, and then returns
 * that result whatever its arguments. One process can evaluate several programs, under `setMocks`
 * or the Automation API. Each has a resource monitor of its own.
 */
export function oncePerRun<Args extends unknown[], Result extends object>(
  create: (...args: Args) => Result,
): (...args: Args) => Result {
  const results = new WeakMap<object, Result>();
  return (...args) => {
    const run = pulumi.runtime.getMonitor() ?? globalThis;
    return results.getOrInsertComputed(run, () => create(...args));
  };
}
