/**
 * A typo in what Flux syncs is corrected until Flux has synced. It needs one machine. No Flux runs,
 * so the scenario writes the statuses that Flux would.
 */
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { execaSync } from "execa";
import { expect } from "vitest";
import { retryAnnotation } from "../../../lib/releases/flux/sync-objects.ts";
import { Lab, nodes, root, step } from "../lab.ts";

const releaseFile = (chart: string, version: string, rest = "") =>
  `{ chart: ${chart}, version: ${version}, repository: "https://a.example", lifecycle: bootstrap, ${rest} }`;

/** Declares one source as a manifest with its Secret, and another through a chart's values. */
function declare(lab: Lab, repository: string, ref: string, keys: string): void {
  const spec = `{ url: "https://git.invalid/${repository}", ${ref} }`;
  lab.write("apps/flux-system/flux-sync/values.yaml", `spec: ${spec}`);
  lab.write(
    "apps/flux-system/flux2/after/sync.yaml",
    `{ apiVersion: v1, kind: Secret, metadata: { name: git }, stringData: { ${keys} } }
---
{ apiVersion: source.toolkit.fluxcd.io/v1, kind: GitRepository, metadata: { name: plain }, spec: ${spec} }
---
{ apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: { name: root }, spec: { path: a } }
`,
  );
}

/** Brings up a cluster with a wrong URL, corrects it, and edits it again after Flux has synced. */
export async function correctFluxSync(): Promise<void> {
  const lab = await Lab.start("flux-typo", {
    endpoint: "https://10.190.3.11:6443",
    nodes: nodes("flux-typo", "10.190.3", { controlPlane: 1 }),
  });
  lab.write("charts/sync/Chart.yaml", "{ apiVersion: v2, name: flux-sync, version: 1.0.0 }");
  lab.write(
    "charts/sync/templates/source.yaml",
    `{ apiVersion: source.toolkit.fluxcd.io/v1, kind: GitRepository, metadata: { name: charted },
      spec: {{ toJson .Values.spec }} }`,
  );
  execaSync("tar", ["-czf", "flux-sync-1.0.0.tgz", "sync"], {
    cwd: join(root, lab.path("charts")),
  });
  for (const chart of ["cilium", "flux2"])
    execaSync("tar", ["-czf", lab.path(`charts/${chart}-1.0.0.tgz`), "-C", "lab/charts", chart]);
  lab.write("apps/kube-system/cilium/release.yaml", releaseFile("cilium", "1.0.0", "cni: true"));
  lab.write(
    "apps/kube-system/cilium/values.yaml",
    "{ kubeProxyReplacement: true, k8sServiceHost: localhost, k8sServicePort: 7445 }",
  );
  lab.write("apps/flux-system/flux2/release.yaml", releaseFile("flux2", "1.0.0"));
  const after = "after: [flux-system/flux2]";
  lab.write("apps/flux-system/flux-sync/release.yaml", releaseFile("flux-sync", "1.0.0", after));
  declare(lab, "hmoe", "ref: { tag: v1 }", "wrong: op://a/b/wrong");
  await lab.configure({ chartMirror: lab.path("charts") });

  const kubectl = (...args: string[]) => lab.kubectl(...args, "--namespace=flux-system");
  const readSpecs = async () =>
    JSON.parse(await kubectl("get", "gitrepositories", "-ojson")).items.map(
      ({ spec }: { spec: object }) => spec,
    );
  const setStatus = (object: string, status: object) =>
    kubectl(
      "patch",
      object,
      "--subresource=status",
      "--type=merge",
      `-p=${JSON.stringify({ status })}`,
    );
  /** Reports on each object, as Flux would. Otherwise the run would wait 30 seconds for that. */
  const answerRetriesDuring = async (run: Promise<unknown>) => {
    const conditions = [{ type: "Ready", status: "False", reason: "GitOperationFailed" }];
    const ended = run.then(() => true);
    while (!(await Promise.race([ended, setTimeout(2000, false)]))) {
      const { items } = JSON.parse(
        await kubectl("get", "gitrepositories,kustomizations", "-ojson"),
      );
      for (const { kind, metadata, status } of items) {
        const lastHandledReconcileAt = metadata.annotations?.[retryAnnotation];
        if (!status?.conditions || status.lastHandledReconcileAt !== lastHandledReconcileAt)
          await setStatus(`${kind}/${metadata.name}`, { conditions, lastHandledReconcileAt });
      }
    }
  };
  const corrected = { url: "https://git.invalid/home" };

  await step("the end of the first run says that Flux has not reported", async () => {
    const { text } = await lab.upWithoutCheck();
    expect(text).toContain("Flux's GitRepository flux-system/charted is in progress");
    await lab.writeCredentials();
  });

  await step("status, a preview and a run without work quote Flux's error", async () => {
    const message = "https://me:hunter2@git.invalid/hmoe:\nrepository not found";
    const ready = { type: "Ready", status: "False", reason: "GitOperationFailed", message };
    await setStatus("gitrepository/plain", { conditions: [{ ...ready, observedGeneration: 1 }] });
    const quoted = "https://(redacted)@git.invalid/hmoe: repository not found";
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([2, expect.stringContaining(quoted)]);
    expect(await lab.preview()).toContain(quoted);
    const { changes, text } = await lab.upWithoutCheck();
    expect([Object.keys(changes), text]).toEqual([["unchanged"], expect.stringContaining(quoted)]);
  });

  await step("a correction that the API server rejects fails the run", async () => {
    declare(lab, "hmoe", "ref: { tag: v1 }", "wrong: 1");
    const text = await lab.expectUpFails();
    expect(text).toContain("Secret/flux-system/git was rejected");
  });

  await step("the corrected files are applied, and removed fields go", async () => {
    declare(lab, "home", "", "right: op://a/b/right");
    await answerRetriesDuring(lab.up());
    expect(await readSpecs()).toEqual([corrected, corrected]);
    const { data } = JSON.parse(await kubectl("get", "secret/git", "-ojson"));
    expect(Object.keys(data)).toEqual(["right"]);
  });

  await step("once Flux has synced, an edit is only reported", async () => {
    await setStatus("kustomization/root", { inventory: { entries: [{ id: "_a__Namespace" }] } });
    declare(lab, "other", "", "right: op://a/b/right");
    const { changes, text } = await lab.upWithoutCheck();
    // Only the record of the applied files follows the edit.
    expect(changes).toEqual({ updated: 1, unchanged: expect.any(Number) });
    expect(text).toContain("leaves it alone");
    expect(await readSpecs()).toEqual([corrected, corrected]);
  });

  await step("the status shows a suspended and a failed HelmRelease", async () => {
    const helmRelease = (name: string, spec: string) =>
      `{ apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: { name: ${name} }, spec: ${spec} }`;
    const cni = "{ targetNamespace: kube-system, releaseName: cilium, suspend: true }";
    lab.write("flux.yaml", `${helmRelease("cni", cni)}\n---\n${helmRelease("flux-sync", "{}")}`);
    await kubectl("apply", "--filename", lab.path("flux.yaml"));
    const origin = ["name=cni", "namespace=flux-system"].map(
      (it) => `helm.toolkit.fluxcd.io/${it}`,
    );
    await lab.kubectl("label", "--namespace=kube-system", "daemonset/cilium", ...origin);
    const conditions = [{ type: "Ready", status: "False", reason: "UpgradeFailed" }];
    await setStatus("helmrelease/flux-sync", { conditions });
    const { all } = await lab.spawn("phoebe", ["status"]);
    expect(all).toMatch(/kube-system\/cilium +\S+ +bootstrap +suspended/);
    expect(all).toMatch(/flux-system\/flux-sync +\S+ +bootstrap +failed/);
  });
}
