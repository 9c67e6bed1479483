import { afterEach, expect, test, vi } from "vitest";
import {
  type DiagnosticApi,
  readComponentErrors,
} from "../../../../lib/clients/talos/diagnostics.ts";

afterEach(() => vi.unstubAllEnvs());

/** Returns the error of a service that has printed a login link, and then exited. */
async function errorOf(name: string): Promise<string | undefined> {
  const line = "To authenticate, visit: https://login.example/a/0a1b2c";
  const lastEvent = `task "${name}" failed: exit code 1 (last log "${line}")`;
  const services = [
    { name, state: "Waiting", lastEvent },
    { name: "kubelet", state: "Running" },
  ];
  const talos = { services: async () => services, log: async () => line, get: async () => [] };
  const errors = await readComponentErrors(talos as unknown as DiagnosticApi, "w1", "worker");
  return errors[0]?.error;
}

test("a terminal shows an extension's output", async () => {
  expect(await errorOf("ext-vpn")).toContain("0a1b2c");
});

test.each([
  ["", false],
  ["xterm", true],
])("in a pod with TERM=%s, an extension's output is shown: %s", async (terminal, isShown) => {
  vi.stubEnv("KUBERNETES_SERVICE_HOST", "192.0.2.1");
  vi.stubEnv("TERM", terminal);
  expect((await errorOf("ext-vpn"))?.includes("0a1b2c")).toBe(isShown);
});

test.each(["PHOEBE_SAVE_PLAN", "PHOEBE_SAVE_ENDING", "GITHUB_RUN_ID", "CI", "BUILD_NUMBER"])(
  "with %s, only the output of Talos's own services is shown",
  async (variable) => {
    vi.stubEnv(variable, "1");
    expect(await errorOf("ext-vpn")).toBe('Waiting: task "ext-vpn" failed: exit code 1');
    expect(await errorOf("etcd")).toContain("0a1b2c");
  },
);
