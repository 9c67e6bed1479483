import { describe, expect, test, vi } from "vitest";
import { kubectl } from "../../acceptance/programs.ts";
import { checkWorkloads } from "../../acceptance/verify.ts";

vi.mock("../../acceptance/programs.ts", () => ({ kubectl: vi.fn() }));

const namespace = "kube-system";

describe.each([
  {
    kind: "Deployment",
    workload: { spec: { replicas: 2 }, status: { readyReplicas: 2 } },
    owned: { labels: { "pod-template-hash": "5d8f" }, ownerReferences: [{ name: "app-5d8f" }] },
  },
  {
    kind: "DaemonSet",
    workload: { spec: {}, status: { desiredNumberScheduled: 2, numberReady: 2 } },
    owned: { ownerReferences: [{ name: "app" }] },
  },
])("after a reboot of all machines, a $kind whose status says ready", ({ workload, owned }) => {
  const pod = (containerID: string, ready = true, metadata: object = {}) => ({
    metadata: { namespace, ...owned, ...metadata },
    status: { containerStatuses: [{ containerID, ready }] },
  });

  function check(...pods: object[]): Promise<void> {
    const workloads = [{ metadata: { namespace, name: "app" }, ...workload }];
    vi.mocked(kubectl).mockImplementation(async (_, kind) =>
      JSON.stringify({ items: kind === "pods" ? pods : workloads }),
    );
    return checkWorkloads(["old"]);
  }

  test("is back once its pods are ready with new containers", async () => {
    await expect(check(pod("new-1"), pod("new-2"))).resolves.toBeUndefined();
  });

  test.each([
    ["has a container from before the reboot", pod("old")],
    ["is not ready", pod("new-2", false)],
    ["has no container yet", { ...pod("new-2"), status: {} }],
    ["has another owner", pod("new-2", true, { ownerReferences: [{ name: "other" }] })],
    ["is in another namespace", pod("new-2", true, { namespace: "other" })],
  ])("is not back if the second pod %s", async (_, second) => {
    await expect(check(pod("new-1"), second)).rejects.toThrow("app: expected 2, found 1");
  });
});
