/**
 * Pulumi installs and upgrades a "managed" Helm release. phoebe installs a "bootstrap" release
 * once, and Flux then owns it. The `by…` fixtures set who wrote a Helm revision: Flux, phoebe's
 * install step or Pulumi's Kubernetes provider. Every revision has version 2.0.0 of Cilium's chart.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { describe, expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { chartFolder } from "../../../lib/config/apps/charts.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { writeChartIndex } from "../../../lib/releases/chart-index.ts";
import { observeApps } from "../../../lib/releases/observe.ts";
import { prepareManagedRelease } from "../../../lib/releases/releases.ts";
import {
  byFlux,
  byProvider,
  chart,
  declaredRelease,
  fakeClients,
  httpError,
  revision,
  secret,
} from "./fixtures.ts";

const stackWith = (overrides?: Partial<Release>) => ({
  clusterName: "home",
  releases: [declaredRelease(overrides)],
  manifests: [{ release: "system/app", objects: [secret] }],
});
const observe = (revisions: Parameters<typeof fakeClients>[0], overrides?: Partial<Release>) =>
  observeApps(fakeClients(revisions).api, stackWith(overrides));
const bootstrap = { lifecycle: "bootstrap" } as const;

test("observing reports Helm's pending records and does not delete them", async () => {
  const { api } = fakeClients([revision(1, "pending-install", byProvider)]);
  const { warnings } = await observeApps(api, stackWith());
  expect(warnings.join()).toContain("revision 1 by pulumi up has the status pending-install");
  expect(api.request).not.toHaveBeenCalled();
});

test("without an API server, releases are unknown", async () => {
  expect((await observeApps(undefined, stackWith(bootstrap))).releases.size).toBe(0);
});

test.each(["managed", "bootstrap"] as const)(
  "an unreadable %s release is unknown",
  async (lifecycle) => {
    const { api } = fakeClients();
    api.get.mockRejectedValue(httpError(429));
    expect(await observeApps(api, stackWith({ lifecycle }))).toEqual({
      releases: new Map(),
      missingObjects: [],
      warnings: [expect.stringContaining("system/app: cannot read Helm's records (HTTP 429)")],
      refusals: [],
    });
  },
);

test("an error that may quote a release's values is not shown", async () => {
  const { api } = fakeClients();
  api.get.mockRejectedValue(httpError(500, "hunter2"));
  expect((await observeApps(api, stackWith())).warnings.join()).not.toContain("hunter2");
});

test("an empty cluster needs a bootstrap release and its objects", async () => {
  expect((await observe([], bootstrap)).releases.get("system/app")).toEqual({
    ...bootstrap,
    needsInstall: true,
    missingObjects: ["Secret/system/git"],
  });
});

test("an unreadable object does not count as missing", async () => {
  const { api } = fakeClients([revision(1, "deployed")]);
  api.find.mockImplementation(async (path) =>
    path.endsWith("/helmreleases") ? undefined : Promise.reject(httpError(500)),
  );
  const { releases, warnings } = await observeApps(api, stackWith(bootstrap));
  expect(releases.get("system/app")).toMatchObject({ missingObjects: [] });
  expect(warnings).toEqual([expect.stringContaining("cannot read Secret/system/git")]);
});

test("a bootstrap release that failed under Flux is only reported", async () => {
  const { releases, warnings } = await observe([revision(4, "failed", byFlux)], bootstrap);
  expect(releases.get("system/app")).toMatchObject({ needsInstall: false });
  expect(warnings[0]).toContain("revision 4 by helm-controller has the status failed");
});

test("a managed release that Flux has upgraded gets a warning", async () => {
  const { warnings } = await observe([revision(2, "deployed", byFlux)], { version: "2.0.0" });
  expect(warnings.join()).toMatch(/Flux deployed version 2.0.0.*lifecycle: bootstrap/);
});

test("a release with undeclared secrets is not imported, and they are not shown", async () => {
  const { releases, warnings } = await observe([
    revision(1, "deployed", { config: { password: "hunter2" } }),
  ]);
  expect(releases.get("system/app")).toEqual({
    lifecycle: "managed",
    isEdited: true,
    isFirstEdit: true,
    hasStaleValues: true,
    undeclared: ["password"],
  });
  expect(warnings.join()).not.toContain("hunter2");
});

test("editing the values of a release that Pulumi deployed gives no warning", async () => {
  const deployed = revision(1, "deployed", { ...byProvider, config: { mode: "old" } });
  const { releases, warnings } = await observe([deployed], { values: { mode: "new" } });
  expect(releases.get("system/app")).toHaveProperty("importable.version", "2.0.0");
  expect(warnings).toEqual([]);
});

test("values that Helm may have reused in Pulumi's revision are not imported", async () => {
  const deployed = revision(2, "deployed", { ...byProvider, config: { url: "hunter2" } });
  const { releases } = await observe([deployed], { values: {} });
  expect(releases.get("system/app")).toEqual({
    lifecycle: "managed",
    undeclared: ["url"],
    isFirstEdit: false,
    replaces: 2,
    isEdited: true,
    hasStaleValues: true,
  });
});

test("the repository index lists a chart only if its declared version is deployed", async () => {
  const root = mkdtempSync(join(tmpdir(), "index-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const read = () =>
    parse(readFileSync(join(root, `${chartFolder(stackWith())}-index.yaml`), "utf8"));
  const observed = await observe([revision(1, "deployed")]);

  writeChartIndex(root, stackWith({ version: "2.0.0" }), observed);
  expect(read().entries).toMatchObject({ cilium: [{ name: "system_app.tgz", version: "2.0.0" }] });

  writeChartIndex(root, stackWith({ version: "2.0.1" }), observed);
  expect(read().entries).toEqual({});
});

describe("Cilium's pod network", () => {
  const operator = (values: object) => ({ ipam: { operator: values } });
  const pool = (cidrs: unknown) => operator({ clusterPoolIPv4PodCIDRList: cidrs });
  const fromNodes = (cidr: string) => ({ ipam: { ...pool([cidr]).ipam, mode: "kubernetes" } });
  const [a, b] = ["10.42.0.0/16", "10.43.0.0/16"];

  // Columns: title, deployed values, declared values, number of refusals, number of warnings.
  test.each([
    ["refuses another pod CIDR", pool([a]), pool([b]), 1, 0],
    ["refuses removing one of two CIDRs", pool([a, b]), pool([a]), 1, 0],
    ["refuses falling back to the default CIDR", pool([a]), {}, 1, 0],
    ["refuses another mask size", {}, operator({ clusterPoolIPv4MaskSize: 25 }), 1, 0],
    ["refuses another IPAM mode", {}, { ipam: { mode: "kubernetes" } }, 1, 0],
    ["warns about an additional CIDR", pool([a]), pool([a, b]), 0, 1],
    ["warns about a pool that is not in use", fromNodes(a), fromNodes(b), 0, 1],
    ["warns about a native routing CIDR", {}, { ipv4NativeRoutingCIDR: b }, 0, 1],
    ["accepts spelling out the default", {}, pool("10.0.0.0/8"), 0, 0],
  ])("%s", async (_, config, values, refusals, warnings) => {
    const observed = await observe([revision(1, "deployed", { config })], { values });
    const aboutNetwork = observed.warnings.filter((each) => each.includes("Running pods"));
    expect(observed.refusals).toMatchObject(Array(refusals).fill({ check: "cilium-ipam" }));
    expect(aboutNetwork).toHaveLength(warnings);
  });

  test("is checked again before an update", async () => {
    const clients = fakeClients([revision(1, "deployed", { config: pool([a]) })]);
    const update = (cidrs: string[]) =>
      prepareManagedRelease(clients, declaredRelease({ values: pool(cidrs) }), "update");
    await update([a, b]);
    await expect(update([b])).rejects.toThrow("Running pods would lose their network");
  });

  test("is not compared for a bootstrap release, whose values are not applied", async () => {
    const observed = await observe([revision(1, "deployed")], { ...bootstrap, values: pool([b]) });
    expect(observed.refusals).toEqual([]);
  });
});

describe("a Secret that only looks like a Helm record", () => {
  const encode = (content: string) => btoa(gzipSync(content).toString("base64"));

  test.each([
    ["is not gzipped", () => btoa(btoa("canary"))],
    ["is not JSON", () => encode("canary")],
    ["has no chart", () => encode('{"namespace":"system"}')],
    [
      "has a line break in its version",
      () => {
        const metadata = { name: "app", version: "1\ncanary" };
        return encode(JSON.stringify({ namespace: "system", chart: { metadata } }));
      },
    ],
    [
      "inflates without bounds",
      () => encode(JSON.stringify({ namespace: "system", chart }).padEnd(2 ** 26 + 1)),
    ],
  ])("is named, and not quoted, if it %s", async (_, release) => {
    const forged = [{ ...revision(1, "deployed"), data: { release: release() } }];
    const named = "The Secret system/app.v1 is labelled as a Helm release";
    const { releases, warnings } = await observe(forged);
    expect([releases.size, warnings]).toEqual([0, [expect.stringContaining(named)]]);
    expect(warnings.join()).not.toContain("canary");
    const update = prepareManagedRelease(fakeClients(forged), declaredRelease(), "update");
    await expect(update).rejects.toThrow(named);
  });

  test("may lack a status", async () => {
    const { warnings } = await observe([revision(1, undefined as never)], bootstrap);
    expect(warnings.join()).toContain("has the status unknown");
  });
});

test.each([
  ["the values before the last upgrade", ["a", "b"], true],
  ["older values", ["a", "b", "c"], undefined],
  ["a change that the last upgrade has reverted", ["b", "a", "b"], undefined],
])("whether it is a revert to declare %s", async (_, modes, isRevert) => {
  const revisions = modes.map((mode, index) =>
    revision(index + 1, index === modes.length - 1 ? "deployed" : "superseded", {
      ...byProvider,
      config: { mode },
    }),
  );
  const stack = stackWith({ version: "2.0.0", values: { mode: "a" } });
  const { releases } = await observeApps(fakeClients(revisions).api, stack);
  expect(releases.get("system/app")).toHaveProperty("isRevert", isRevert);
});
