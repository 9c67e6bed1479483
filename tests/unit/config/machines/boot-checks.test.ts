import { expect, test } from "vitest";
import { checkKubeletSysctls } from "../../../../lib/config/machines/boot-checks.ts";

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
