import { chmodSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { readDeclaredSettings } from "../../../lab/settings.ts";
import { syncScriptOf, writeScript } from "../../../lab/shell.ts";
import { pulumiShowingConfig } from "../../support/fake-programs.ts";
import { stackFile } from "../../support/project.ts";
import { cliProject } from "../cli/phoebe.ts";
import { labFolder } from "./fixtures.ts";

afterEach(() => void vi.unstubAllEnvs());

const endpoint = "https://hidden.example:6443";
const encrypted = { secure: "v1:a:b" };
const pulumiConfigOutput = JSON.stringify({
  "phoebe:endpoint": { value: endpoint, secret: true },
  "phoebe:nodeTimeout": { value: "5" },
});

/** Returns a lab's folder, and a function that writes the stack file and reads it for that lab. */
function createLab(pulumi = pulumiShowingConfig(pulumiConfigOutput)) {
  const { root } = cliProject({}, { pulumi });
  vi.stubEnv("PATH", join(root, "bin"));
  const folder = labFolder();
  const read = async (settings: object) => {
    writeFileSync(join(root, "Pulumi.home.yaml"), stackFile(settings));
    return (await readDeclaredSettings(folder, { stack: "home", project: root })).settings;
  };
  return { folder, read };
}

test("decrypted values are kept from other users and from git", async () => {
  const { folder, read } = createLab();
  chmodSync(folder, 0o755);
  expect(await read({ endpoint: encrypted })).toMatchObject({ endpoint });
  expect(statSync(folder).mode & 0o077).toBe(0);
  expect(readFileSync(join(folder, ".gitignore"), "utf8")).toBe("*\n");
});

test("in a lab's shell, decrypted values are reused until they are edited", async () => {
  const { folder, read } = createLab();
  await read({ endpoint: encrypted, nodeTimeout: 5 });
  // This script and variable make it look like the lab's shell.
  writeScript(syncScriptOf(folder), []);
  vi.stubEnv("PULUMI_OPTION_CONFIG_FILE", join(folder, "Pulumi.home.yaml"));

  const edited = { endpoint: encrypted, nodeTimeout: 7 };
  expect(await read(edited)).toMatchObject({ endpoint, nodeTimeout: 7 });
  const rotated = { endpoint: { secure: "v1:c:d" } };
  expect(await read(rotated)).toMatchObject(rotated);
});

test("a value stays encrypted if Pulumi cannot decrypt it", async () => {
  const { read } = createLab("exit 1");
  const write = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  onTestFinished(() => write.mockRestore());
  expect(await read({ endpoint: encrypted })).toMatchObject({ endpoint: encrypted });
  expect(write).toHaveBeenCalledWith(expect.stringContaining("Pulumi could not read endpoint"));
});
