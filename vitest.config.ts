import { defineConfig } from "vitest/config";

export default defineConfig({
  test: {
    projects: [
      {
        // Needs no lab, but talosctl.
        // The timeouts are those of a machine that is busy with something else: a test that hangs still ends.
        extends: true,
        test: {
          name: "unit",
          include: ["tests/{unit,simulation}/**/*.test.ts"],
          testTimeout: 60_000,
          hookTimeout: 60_000,
        },
      },
      {
        // Two labs at a time, each at its own addresses: they mostly wait.
        extends: true,
        test: {
          name: "lab",
          include: ["tests/e2e/*.test.ts"],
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
    // CI's machine may be busy with something else: there, and only there, a test may fail once.
    retry: process.env.CI ? 1 : 0,
    // Two cores are the smallest machine this is built for; more workers only fight over them.
    maxWorkers: 2,
  },
});
