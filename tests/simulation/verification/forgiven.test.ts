/** A probe's failure outlasts an edit that cures nothing, even if the probe cannot run again. */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { expectFailed, smallCluster } from "../support/helpers.ts";

const isEdited = ({ active }: Machine) => active?.text.includes("10250") === true;

describe.each(["hasEgress", "hasApiService"] as const)(
  "an edit of w1 makes %s false on w2",
  (key) => {
    test.each([false, true])(
      "an unrelated edit of w1 ends no halt (w2 is full: %s)",
      async (isFull) => {
        const sim = await smallCluster({ workers: 2 });
        const works = ({ hostname }: Machine) => hostname !== "w2" || !isEdited(sim.machine("w1"));
        sim.cluster.probePods[key] = works;
        sim.stack.patch("network", "w1");
        expectFailed(await sim.up(), ["halted", "w2: "]);
        if (isFull) sim.cluster.workloads.fill(sim.machine("w2"));

        // The bad edit is declared for all nodes, and w1 gets a sysctl, which cures nothing.
        sim.stack.patch("network");
        sim.stack.patch("sysctl", "w1");
        const run = await sim.up();
        expect({
          outcome: run.outcome,
          w2Works: works(sim.machine("w2")),
          edited: sim.cluster.machines.filter(isEdited).map(({ hostname }) => hostname),
          hasBaseline: sim.cluster.baseline !== undefined,
          ...(run.outcome === "succeeded" && {
            warnings: run.log.filter((line) => line.includes("warning")),
          }),
        }).toEqual({ outcome: "failed", w2Works: false, edited: ["w1"], hasBaseline: true });
      },
    );
  },
);
