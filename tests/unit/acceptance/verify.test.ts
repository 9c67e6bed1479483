import { expect, test, vi } from "vitest";
import { kubectl } from "../../acceptance/programs.ts";
import { checkWorkloads } from "../../acceptance/verify.ts";

vi.mock("../../acceptance/programs.ts", () => ({ kubectl: vi.fn() }));

function answer(containers: string, spec: object, status: object): void {
  const items = [{ metadata: { namespace: "kube-system", name: "app" }, spec, status }];
  vi.mocked(kubectl).mockImplementation(async (_, kind) =>
    kind === "pods" ? containers : JSON.stringify({ items }),
  );
}

test("workloads are back once they are ready with new containers", async () => {
  answer("new", { replicas: 2 }, { readyReplicas: 2 });
  await expect(checkWorkloads(["old"])).resolves.toBeUndefined();
});

test("a status from before the reboot does not count", async () => {
  answer("new old", { replicas: 2 }, { readyReplicas: 2 });
  await expect(checkWorkloads(["old"])).rejects.toThrow("from before the reboot");
});

test.each([
  ["Deployment", { replicas: 2 }, {}],
  ["DaemonSet", {}, { desiredNumberScheduled: 2, numberReady: 1 }],
])("a %s that lacks a pod is not back", async (_, spec, status) => {
  answer("new", spec, status);
  await expect(checkWorkloads(["old"])).rejects.toThrow("kube-system/app: expected 2");
});
