import { defineConfig } from "vitest/config";

export default defineConfig({
  test: {
    projects: [
      {
        // Needs talosctl, but no lab. The timeouts allow for a busy machine.
        extends: true,
        test: {
          name: "unit",
          include: ["tests/{unit,simulation}/**/*.test.ts"],
          testTimeout: 60_000,
          hookTimeout: 60_000,
        },
      },
      {
        // Two labs run in parallel, each in its own loopback subnet.
        extends: true,
        test: {
          name: "e2e",
          include: ["tests/e2e/*.test.ts"],
          // With two labs on two cores, more threads in Pulumi, talosctl and Helm only cost CPU.
          env: { GOMAXPROCS: "1" },
          testTimeout: 1_500_000,
          hookTimeout: 120_000,
        },
      },
      {
        extends: true,
        test: {
          name: "bench",
          include: ["tests/bench/*.test.ts"],
          testTimeout: 3_600_000,
          fileParallelism: false,
        },
      },
    ],
    coverage: {
      provider: "v8",
      include: ["rollout/**/*.ts"],
      reporter: ["text", "html"],
      thresholds: { branches: 90 },
    },
    // The tests must pass on two cores, where more workers would only compete for CPU.
    maxWorkers: 2,
  },
});
