import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { installTools } from "../../../../cli/ci/command.ts";
import { sha256 } from "../../../../lib/util/strings.ts";
import { project } from "../../../support/project.ts";

/** Answers every download in place of its publisher. Returns the URLs that are requested. */
function stubPublishers(): string[] {
  const archive = execFileSync("tar", ["-cz", "-C", project({ "release/helm": "" }), "release"]);
  const requested: string[] = [];
  for (const name of ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"])
    vi.stubEnv(name, undefined);
  vi.stubGlobal("fetch", async (url: string) => {
    requested.push(url);
    return new Response(/\.(sha256|sha256sum|txt)$/.test(url) ? sha256(archive) : archive);
  });
  onTestFinished(() => void vi.unstubAllGlobals().unstubAllEnvs());
  return requested;
}

test.runIf(process.platform === "linux")(
  "phoebe ci tools installs each tool under its plain name, with the Helm 4 that Flux uses",
  async () => {
    const requested = stubPublishers();
    const folder = join(project(), "tools");
    await installTools(folder);
    expect(readdirSync(folder).sort()).toEqual(["helm", "kubectl", "sops", "talosctl"]);
    expect(requested.join()).toContain("/helm-v4.");
  },
);
