/** Which of Helm's Secrets are believed about the bootstrap release `system/app`. */
import { expect, test } from "vitest";
import { needsCrds } from "../../../lib/releases/crds.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { runAppTask } from "../../../lib/releases/task.ts";
import { byFlux, byInstallStep, declaredRelease, fakeClients, revision } from "./fixtures.ts";

const forged = revision(1, "deployed", { ...byFlux, storedIn: "tenant" });
const named = "The Secret tenant/app.v1 says that system/app is installed";

function install(clients: ReturnType<typeof fakeClients>, storageNamespace?: string) {
  const release = { namespace: "system", name: "app", values: {}, timeoutSeconds: 9 };
  return runAppTask(clients, {
    kind: "release",
    release: { ...release, chart: declaredRelease(), storageNamespace },
  });
}

/** A Deployment in `system` that Flux has applied from a HelmRelease in `origin`. */
const appliedByFlux = (origin: string, release = "app") => ({
  "/apis/apps/v1/namespaces/system/deployments": {
    items: [
      {
        metadata: {
          labels: { "helm.toolkit.fluxcd.io/namespace": origin },
          annotations: { "meta.helm.sh/release-name": release },
        },
      },
    ],
  },
});

test.each([
  ["a deployed release", forged],
  ["phoebe's failed install", revision(1, "failed", { ...byInstallStep, storedIn: "tenant" })],
])("a tenant's record of %s stops the install, and is named", async (_, secret) => {
  const clients = fakeClients([secret]);
  await expect(install(clients)).rejects.toThrow(named);
  expect(clients.helm.install).not.toHaveBeenCalled();
  expect(clients.api.request).not.toHaveBeenCalled();
});

test("the preview names a tenant's Secret, and does not call the release installed", async () => {
  const stack = { releases: [declaredRelease({ lifecycle: "bootstrap" })], manifests: [] };
  const { releases, warnings } = await observeApps(fakeClients([forged]).api, stack);
  expect([releases.size, warnings]).toEqual([0, [expect.stringContaining(named)]]);
});

test("with a storageNamespace, a tenant's Secrets are not even read", async () => {
  const clients = fakeClients([forged]);
  expect(await install(clients, "system")).toBe("Installed.");
  expect(clients.api.get.mock.calls.filter(([path]) => !path.includes("/namespaces/"))).toEqual([]);
});

test("a tenant's unreadable Secret is ignored", async () => {
  expect(await install(fakeClients([{ ...forged, data: { release: "" } }]))).toBe("Installed.");
});

test("a tenant's Secret does not change the state of an installed release", async () => {
  const failed = revision(9, "failed", { storedIn: "tenant" });
  const { api } = fakeClients([revision(1, "deployed"), failed]);
  const stack = { releases: [declaredRelease({ lifecycle: "bootstrap" })], manifests: [] };
  const { releases, warnings } = await observeApps(api, stack);
  expect([releases.get("system/app"), warnings]).toMatchObject([{ needsInstall: false }, []]);
});

test.each([
  ["its storageNamespace", "infra", {}],
  ["the namespace that its workloads name", undefined, appliedByFlux("infra")],
])("a release that Flux stores in %s is left alone", async (_, storageNamespace, objects) => {
  const stored = revision(2, "deployed", { ...byFlux, storedIn: "infra" });
  const clients = fakeClients([revision(1, "failed", byInstallStep), stored, forged], objects);
  expect(await install(clients, storageNamespace)).toContain("Already installed");
});

test("Flux's record of a release with the same name in another namespace is ignored", async () => {
  const other = revision(1, "deployed", { ...byFlux, storedIn: "flux-system", namespace: "other" });
  expect(await install(fakeClients([other]))).toBe("Installed.");
});

test("another release's workloads do not vouch for a namespace", async () => {
  const clients = fakeClients([forged], appliedByFlux("tenant", "other"));
  await expect(install(clients)).rejects.toThrow(named);
});

test("a release is not installed again while Flux still uses its former storageNamespace", async () => {
  const stored = revision(2, "deployed", { ...byFlux, storedIn: "former" });
  const clients = fakeClients([stored], appliedByFlux("infra"));
  await expect(install(clients, "new")).rejects.toThrow(
    /\[helm-storage].*former\/app.v2.*remove the label/,
  );
});

test("a tenant's Secret does not keep a chart's CRDs from being created", async () => {
  const { api } = fakeClients([forged]);
  await expect(needsCrds(api, declaredRelease())).rejects.toThrow(named);
  expect(await needsCrds(api, declaredRelease({ storageNamespace: "system" }))).toBe(true);
});
