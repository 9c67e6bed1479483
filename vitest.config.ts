import { globSync, readFileSync } from "node:fs";
import { basename } from "node:path";
import { defineConfig } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";

const fastTests = "tests/{unit,simulation}/**/*.test.ts";

/** The lab needs Linux, and so do the tests of its parts. */
const unsupportedTests = process.platform === "linux" ? [] : ["tests/unit/{lab,cli/lab}/**"];

/** The files that replace modules or configure Pulumi's runtime, which would affect other files. */
const isolatedTests = globSync(fastTests, { cwd: import.meta.dirname }).filter((file) =>
  /vi\.(mock|resetModules)\(|setMocks\(/.test(readFileSync(new URL(file, import.meta.url), "utf8")),
);

// The timeouts allow for a busy machine.
const fastTimeouts = { testTimeout: 60_000, hookTimeout: 60_000 };

const labTests = {
  // With two labs on two cores, more threads in Pulumi, talosctl and Helm only cost CPU.
  env: { GOMAXPROCS: "1" },
  testTimeout: 2_400_000,
  hookTimeout: 120_000,
};

/**
 * These install apps, and run only with the official Kubernetes plugin. With its build, they are too
 * slow for every run.
 */
const appTests = "tests/e2e/{apps,flux,stacks,acceptance,rehearse}.test.ts";

/** The end-to-end files that take longest, in descending order. */
const longestFiles = [
  "bring-up",
  "upgrade",
  "reboot",
  "nodes",
  "stacks",
  "rehearse",
  "package",
  "preview",
  "storage",
  "acceptance",
  "apps",
  "lab",
];

/**
 * Starts the longest files first, so that the workers finish together. In a fresh clone,
 * Vitest would go by file size.
 */
class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const weightOf = ({ moduleId, project }: TestSpecification) =>
      ["e2e", "plugins"].includes(project.name)
        ? longestFiles.toReversed().indexOf(basename(moduleId, ".test.ts"))
        : -1;
    return (await super.sort(files)).toSorted((a, b) => weightOf(b) - weightOf(a));
  }
}

export default defineConfig({
  test: {
    projects: [
      {
        // Needs talosctl and Helm, but no lab. The files share their processes, because importing and
        // warming up the code for each one would take a third of the time.
        extends: true,
        test: {
          name: "unit",
          include: [fastTests],
          exclude: [...isolatedTests, ...unsupportedTests],
          isolate: false,
          setupFiles: ["tests/reset-filter.ts"],
          ...fastTimeouts,
        },
      },
      {
        extends: true,
        test: {
          name: "unit-isolated",
          include: isolatedTests,
          exclude: unsupportedTests,
          ...fastTimeouts,
        },
      },
      {
        // Labs run in parallel, each in its own loopback subnet.
        extends: true,
        test: {
          name: "e2e",
          include: ["tests/e2e/*.test.ts"],
          exclude: [appTests],
          ...labTests,
        },
      },
      {
        // package.test.ts uses `cluster.provider`. In `e2e`, it covers the packaged stand-in.
        extends: true,
        test: {
          name: "plugins",
          include: [appTests, "tests/e2e/package.test.ts"],
          ...labTests,
          env: { ...labTests.env, LAB_KUBERNETES_PLUGIN: "official" },
        },
      },
      {
        extends: true,
        test: {
          name: "bench",
          include: ["tests/bench/*.test.ts"],
          testTimeout: 3_600_000,
          hookTimeout: 120_000,
          fileParallelism: false,
        },
      },
    ],
    coverage: {
      provider: "v8",
      include: ["lib/{rollout,operations,releases,steps}/**/*.ts"],
      reporter: ["text", "html"],
      thresholds: { branches: 90 },
    },
    // The tests must pass on two cores, where more than two labs at once time out.
    maxWorkers: 2,
    chaiConfig: { truncateThreshold: 1200 },
    sequence: { sequencer: LongestFirst },
  },
});
