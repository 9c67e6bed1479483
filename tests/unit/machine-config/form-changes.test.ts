/** What a plan shows if a setting moves between legacy keys and documents. */

import { expect, test } from "vitest";
import { stringify } from "yaml";
import { formatChange } from "../../../lib/rollout/format/change.ts";
import { showEdit } from "../../../lib/rollout/model/show-changes.ts";
import { committed } from "../../support/committed.ts";

const yaml = (documents: object[]) => documents.map((each) => stringify(each)).join("---\n");
const document = (kind: string, fields: object) => ({ apiVersion: "v1alpha1", kind, ...fields });
const linesOf = (before: object[], after: object[]) =>
  showEdit(yaml(before), yaml(after), committed).flatMap((change) => formatChange(change));

const empty = { version: "v1alpha1" };
const legacy = (cluster: object) => ({ ...empty, cluster });

test("a value that only moves is left out, and one that changes is shown at its new path", () => {
  const flags = (v: string) => ({ image: "scheduler:v1", extraArgs: { v } });
  expect(
    linesOf(
      [legacy({ scheduler: flags("1") })],
      [empty, document("KubeSchedulerConfig", flags("2"))],
    ),
  ).toEqual([
    "cluster.scheduler changes its form to KubeSchedulerConfig",
    'KubeSchedulerConfig.extraArgs.v: "1" → "2"',
  ]);
});

test("a value that is lost on the way is shown", () => {
  const before = [empty, document("KubeSchedulerConfig", { image: "a", extraArgs: { v: "1" } })];
  expect(linesOf(before, [legacy({ scheduler: { image: "a" } })]).slice(1)).toEqual([
    'KubeSchedulerConfig.extraArgs.v: "1" → (unset)',
  ]);
});

test.each([
  [true, []],
  [false, [expect.stringContaining("cluster.proxy.disabled: true → false")]],
])("kube-proxy is off, and disabled becomes %s", (disabled, expected) => {
  const before = [empty, document("KubeProxyConfig", { enabled: false })];
  expect(linesOf(before, [legacy({ proxy: { disabled } })]).slice(1)).toEqual(expected);
});

test("authorizers are shown only if they are not Talos's defaults", () => {
  const linesWith = (...types: string[]) =>
    linesOf(
      [
        empty,
        document("KubeAPIServerConfig", { image: "a" }),
        ...types.map((type) =>
          document("KubeAuthorizerConfig", { name: type.toLowerCase(), type }),
        ),
      ],
      [legacy({ apiServer: { image: "a" } })],
    ).slice(1);
  expect(linesWith("Node", "RBAC")).toEqual([]);
  expect(linesWith("Node", "RBAC", "Webhook")).toContain("KubeAuthorizerConfig/webhook: removed");
});

test("a document that Talos has ignored does not count as the old form", () => {
  const server = legacy({ apiServer: { image: "a" } });
  const ignored = document("KubeAuthenticationConfig", {});
  expect(linesOf([server, ignored], [server])).toEqual(["KubeAuthenticationConfig: removed"]);
});

test("an ignored document that takes effect is shown as added", () => {
  const oidc = document("KubeAuthenticationConfig", { configuration: { jwt: ["issuer"] } });
  const before = [legacy({ apiServer: { image: "a" } }), oidc];
  const after = [empty, document("KubeAPIServerConfig", { image: "a" }), oidc];
  expect(linesOf(before, after).slice(1)).toEqual([
    "KubeAuthenticationConfig.configuration.jwt:",
    "+ - issuer",
  ]);
});

test.each([
  [true, false, []],
  [false, true, []],
  [false, false, ["cluster.allowSchedulingOnControlPlanes: false → true"]],
  [true, true, ["cluster.allowSchedulingOnControlPlanes: true → false"]],
])("scheduling was allowed: %s, and the document has the taint: %s", (allowed, hasTaint, lines) => {
  const labels = { zone: "a" };
  const before = {
    machine: { nodeLabels: labels },
    cluster: { allowSchedulingOnControlPlanes: allowed },
  };
  const taints = hasTaint ? { "node-role.kubernetes.io/control-plane": "NoSchedule" } : {};
  const after = [empty, document("KubeNodeConfig", { labels, taints })];
  expect(linesOf([{ ...empty, ...before }], after).slice(1)).toEqual(lines);
});

test("a name that a certificate loses is shown", () => {
  const names = (...certSANs: string[]) => ({
    machine: { certSANs },
    cluster: { apiServer: { certSANs } },
  });
  expect(linesOf([names("a.example", "b.example")], [names("a.example")]).join()).not.toContain(
    "redacted",
  );
});
