import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageScript } from "../../../../lib/util/paths.ts";
import { defaultSettings } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";

/**
 * Runs `loadStack` with a secrets command that does not exist, and returns its error and its log.
 *
 * @param secureKeys - The settings that Pulumi has decrypted.
 */
async function failToLoad(secureKeys: string[] = [], variables = {}) {
  const { root } = cliProject({}, { helm: "", kubectl: "" });
  const settings = { ...defaultSettings, apps: [], secrets: { command: ["no-such-vault"] } };
  const config = Object.entries(settings).map(([key, value]) => [
    `phoebe:${key}`,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
  const env = {
    PATH: join(root, "bin"),
    PULUMI_CONFIG: JSON.stringify(Object.fromEntries(config)),
    PULUMI_CONFIG_SECRET_KEYS: JSON.stringify(secureKeys),
    PULUMI_NODEJS_ORGANIZATION: "organization",
    PULUMI_NODEJS_STACK: "home",
    ...variables,
  };
  const script = packageScript("components/program/load-stack.ts");
  const program = `import("${script}").then(({ loadStack }) => loadStack())`;
  const { stderr } = await execa(process.execPath, ["--eval", program], {
    cwd: root,
    env,
    reject: false,
  });

  const logs = globSync(join(root, ".phoebe/logs/*.log")).map((file) => readFileSync(file, "utf8"));
  return { stderr, log: logs.join() };
}

test("a pulumi up that fails while loading the stack leaves a log with the reason", async () => {
  const { stderr, log } = await failToLoad();
  expect(log, stderr).toMatch(/pulumi up started.*no-such-vault.*before any node/s);
});

test("the error and the log hide the settings that Pulumi has decrypted", async () => {
  const { stderr, log } = await failToLoad(["phoebe:secrets"]);
  for (const output of [stderr, log]) expect(output).toContain('secrets.command: "(redacted)"');
});

test("the error and the log hide the credentials in the environment", async () => {
  const { stderr, log } = await failToLoad([], { VAULT_TOKEN: "no-such-vault" });
  for (const output of [stderr, log]) expect(output).toContain('secrets.command: "(redacted)"');
});
