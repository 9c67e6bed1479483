import { afterEach, describe, expect, test, vi } from "vitest";
import { explainWorkloads } from "../../../../lib/rollout/observe/pod-errors.ts";

afterEach(() => void vi.unstubAllEnvs());

const output = "cannot connect to postgres://shop:hunter2@db/shop";
const terminated = { reason: "Error", exitCode: 1, message: output };

describe.each([
  ["a termination message", { state: { terminated } }],
  [
    "an earlier termination message",
    { state: { waiting: { reason: "CrashLoopBackOff" } }, lastState: { terminated } },
  ],
  [
    "the output of a hook",
    { state: { waiting: { reason: "PostStartHookError", message: output } } },
  ],
  ["the output of a probe", { state: { running: {} } }],
])("%s", (_, container) => {
  async function explain() {
    const metadata = { name: "shop", namespace: "apps", uid: "1" };
    const ownerReferences = [{ kind: "StatefulSet", name: "shop", controller: true }];
    const pod = {
      metadata: { ...metadata, ownerReferences },
      spec: {},
      status: { containerStatuses: [container] },
    };
    const event = { message: `Readiness probe failed: ${output}` };
    const get = async (path: string) => ({
      items: path.endsWith("/pods") ? [pod] : [event].filter(() => path.includes("Warning")),
    });
    return (await explainWorkloads({ get } as never, [{ kind: "StatefulSet", metadata }])).join();
  }

  test("is shown in a terminal", async () => {
    expect(await explain()).toContain(output);
  });

  test.each(["PHOEBE_SAVE_ENDING", "PHOEBE_SAVE_PLAN"])("is left out with %s", async (name) => {
    vi.stubEnv(name, "results/file");
    expect(await explain()).toContain("see kubectl describe pod");
    expect(await explain()).not.toContain("hunter2");
  });
});
