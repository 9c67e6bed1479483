/** Vitest's settings under Stryker, which runs the tests once for each mistake that it plants. */
import { defineConfig } from "vitest/config";
import { BaseSequencer, type TestModule, type TestSpecification } from "vitest/node";

/** By test file: when the file last failed, and how long its first run took. */
const failedAt = new Map<string, number>();
const durations = new Map<string, number>();

function onTestModuleEnd(file: TestModule): void {
  if (file.state() === "failed") failedAt.set(file.moduleId, Date.now());
  if (!durations.has(file.moduleId)) durations.set(file.moduleId, file.diagnostic().duration);
}

/**
 * Starts with the files that have noticed the latest mistakes, and then with the shortest files. A
 * run ends at its first failure, and neighboring mistakes tend to be noticed by the same file.
 */
class LastFailedFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rankOf = ({ moduleId }: TestSpecification) =>
      -(failedAt.get(moduleId) ?? 0) || (durations.get(moduleId) ?? 0);
    return files.toSorted((a, b) => rankOf(a) - rankOf(b));
  }
}

export default defineConfig({
  test: {
    include: ["tests/{unit,simulation}/**/*.test.ts"],
    setupFiles: ["tests/support/restrict-programs.ts", "tests/support/reset-filter.ts"],
    isolate: false,
    testTimeout: 60_000,
    reporters: [{ onTestModuleEnd }],
    sequence: { sequencer: LastFailedFirst },
  },
});
