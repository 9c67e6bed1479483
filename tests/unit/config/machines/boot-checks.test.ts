import { expect, test } from "vitest";
import {
  checkEtcdFlags,
  checkKubeletSysctls,
} from "../../../../lib/config/machines/boot-checks.ts";

const check = (text: string) => () =>
  checkKubeletSysctls(new Map([["w1", text]]), new Map([["w1", [{ file: "a.yaml", text }]]]));
const legacy = (sysctl: string) => `machine: { sysctls: { ${sysctl} } }\n`;
const document = (sysctl: string) => `{ kind: SysctlConfig, params: { ${sysctl} } }\n`;

test.each([
  ["kernel.panic", 10],
  ["kernel/panic_on_oops", 1],
  ["kernel.keys.root_maxkeys", 1_000_000],
  ["kernel/keys/root_maxbytes", 25_000_000],
  ["vm.overcommit_memory", 1],
  ["vm.panic_on_oom", 0],
])("the sysctl %s may only be %i, which the kubelet demands", (name, value) => {
  for (const form of [legacy, document]) {
    expect(check(form(`${name}: "2"`))).toThrow(/\[kubelet-sysctl].*a\.yaml/s);
    expect(check(form(`${name}: "${value}"`))).not.toThrow();
  }
});

test.each([
  ["another sysctl", legacy('kernel.panic_on_warn: "1"')],
  [
    "a legacy value that the document replaces",
    `${legacy('kernel.panic: "60"')}---\n${document('kernel.panic: "10"')}`,
  ],
  [
    "any value, if a flag lets the kubelet overwrite it",
    `${document('kernel.panic: "60"')}---
{ kind: KubeletConfig, extraArgs: { protect-kernel-defaults: "false" } }`,
  ],
])("the check of the kubelet's sysctls accepts %s", (_, config) => {
  expect(check(config)).not.toThrow();
});

test.each([
  ["listen-client-urls", "v1.13.0", true],
  ["peer-cert-file", "v1.15.0", true],
  ["feature-gates", "v1.13.0", false],
  ["feature-gates", "v1.14.0", true],
  ["tls-min-version", "v1.15.0", true],
  ["experimental-initial-corrupt-check", "v1.13.0", true],
  ["listen-metrics-urls", "v1.15.0", false],
  ["advertise-client-urls", "v1.15.0", false],
  ["initial-cluster-state", "v1.15.0", false],
])("etcd's flag %s on a node with Talos %s is refused: %s", (flag, talosVersion, isRefused) => {
  const nodes = [{ hostname: "c1", role: "controlplane" as const, talosVersion }];
  const other = { file: "b.yaml", text: `{ kind: KubeletConfig, extraArgs: { ${flag}: a } }` };
  for (const text of [
    `cluster: { etcd: { extraArgs: { ${flag}: a } } }`,
    `{ kind: EtcdMemberConfig, extraArgs: { ${flag}: a } }`,
  ]) {
    const patches = new Map([["c1", [{ file: "a.yaml", text }, other]]]);
    const run = () =>
      checkEtcdFlags({ talosVersion: "v1.12.0", nodes }, new Map([["c1", text]]), patches);
    if (isRefused) expect(run).toThrow(/\[etcd-flag].*a\.yaml/s);
    else expect(run).not.toThrow();
  }
});
