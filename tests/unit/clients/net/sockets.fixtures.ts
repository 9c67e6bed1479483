/** Shared by the unit and integration tests named sockets.test.ts. */

import { vi } from "vitest";

// TCP cannot connect to multicast addresses, so only the proxy reaches these. It routes all but
// `absent` to the test's server, whose certificate does not list `impostor`.
export const [ipv4, ipv6, impostor, absent] = [
  "233.252.0.1",
  "ff0e::db8:0:1",
  "233.252.0.2",
  "233.252.0.3",
];
export const noCredentials = { ca: "", crt: "", key: "" };

export function useProxy(url: string): void {
  for (const name of ["HTTPS_PROXY", "HTTP_PROXY"]) vi.stubEnv(name, url);
  for (const name of ["NO_PROXY", "no_proxy"]) vi.stubEnv(name, "");
}
