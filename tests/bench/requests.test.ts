/** How the requests of a simulated upgrade grow with the number of nodes. It needs no lab. */
import { test } from "vitest";
import { Simulation } from "../simulation/simulation.ts";
import { converge, recordCalls } from "../simulation/support/helpers.ts";
import { report } from "./measure.ts";

/** Matches the calls of the simulation's Kubernetes client (model/kubernetes-api.ts). */
const toKubernetes = /^(GET|POST|PUT|PATCH|DELETE|certificateNames|drain|drained)\b/;

test.each([5, 50])("the requests of an upgrade of %i nodes", async (nodeCount) => {
  const sim = await Simulation.running({ controlPlane: 3, workers: nodeCount - 3 });
  sim.stack.talosVersion = "v1.14.2";
  // `canConnect` only opens a connection.
  const calls = recordCalls(sim, /^(?!canConnect )/);
  await converge(sim);

  const kubernetes = calls.filter((call) => toKubernetes.test(call)).length;
  report(
    `${nodeCount} simulated nodes upgraded, requests to Talos`,
    `${calls.length - kubernetes}`,
  );
  report("  requests to Kubernetes", `${kubernetes}`);
});
