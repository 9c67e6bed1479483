/** What the checking commands say about a Talos that is newer than their talosctl. */

import { expect, test } from "vitest";
import { stackFile } from "../../support/project.ts";
import { nextTalos } from "../../support/talosctl-release.ts";
import { cliProject } from "./phoebe.ts";

const newer = stackFile({ talosVersion: nextTalos });

test("a talosctl that is too old for phoebe itself still fails", async () => {
  const { run } = cliProject({ "Pulumi.home.yaml": newer }, { talosctl: "echo Tag: v1.12.0" });
  expect((await run("validate")).exitCode).toBe(1);
});
