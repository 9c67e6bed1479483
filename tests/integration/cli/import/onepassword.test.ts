/** What a repository keeps in 1Password stays there. The real SDK signs in to a stand-in. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { bundleValues } from "../../../../lib/config/secrets/bundle.ts";
import { chooseKeyStorage } from "../../../../lib/setup/import/key-storage.ts";
import { secretsOf } from "../../../../lib/setup/import/read.ts";
import { onePasswordEnvironment } from "../../../support/onepassword-service.ts";
import { git } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { doc, installer, nodeConfig } from "../../setup/import/helpers.ts";

const site = {
  "op://lab/site/log": "udp://logs.hidden.example:5140",
  "op://lab/site/ups": "hidden-ups-word",
  "op://lab/site/vpn": "hidden-vpn-key",
};
const logging = { destinations: [{ endpoint: site["op://lab/site/log"], format: "json_lines" }] };
const config = await nodeConfig(
  "c1",
  "v1.13",
  { machine: { install: { image: installer() }, logging } },
  doc("ExtensionServiceConfig", {
    name: "service",
    environment: ["TS_AUTHKEY=hidden-vpn-key"],
    configFiles: [{ mountPath: "/etc/upsmon.conf", content: "MONITOR hidden-ups-word secondary" }],
  }),
);
const bundle = await secretsOf(config.text);
const keys = bundleValues(bundle).map(([key, value]) => [`op://lab/talos/${key}`, value] as const);
const vault: Record<string, string> = { ...Object.fromEntries(keys), ...site };

const template = Object.entries(vault).reduce(
  (text, [reference, value]) => text.replaceAll(value, reference),
  config.text,
);
const dotenv = Object.keys(vault)
  .map((reference, index) => `V${index}=${reference}\n`)
  .join("");

/** @param values - What 1Password has. Without them, there is no login. */
function repositoryWith(files: Record<string, string>, values?: Record<string, string>) {
  const { root, run } = cliProject(
    {
      "Pulumi.home.yaml": undefined,
      "talsecret.yaml": undefined,
      "patches/global/time.yaml": undefined,
      "c1.yaml": config.text,
      ".gitignore": "c1.yaml\n",
      ...files,
    },
    {},
    values && onePasswordEnvironment(values),
  );
  git(root, "init", "--quiet");
  async function runImport(...options: string[]) {
    const result = await run("import", "c1.yaml", "--address", "c1=192.0.2.11", ...options);
    git(root, "add", "--all");
    const committed = git(root, "diff", "--cached", "--", "stacks", "Pulumi.home.yaml");
    git(root, "commit", "--allow-empty", "--message", "Import");
    return { ...result, committed, ignored: git(root, "ls-files", "--others", "stacks").trim() };
  }
  return { root, runImport, validate: async () => (await run("validate", "--secrets")).stdout };
}

test.each<[string, Record<string, string>]>([
  ["a machine config's template", { "machineconfig.yaml.j2": template }],
  ["a .env for op run", { ".env": dotenv }],
])("the values of %s stay in 1Password", async (_, files) => {
  const { runImport, validate } = repositoryWith(files, vault);
  const { stdout, stderr, committed, ignored } = await runImport();
  expect(stdout, stderr).toContain("0 differences");
  expect(stdout).toMatch(/^Reading .*\n {2}op:\/\/lab\/talos\n {2}op:\/\/lab\/site\n/);
  expect(ignored).toBe("");
  for (const [reference, value] of Object.entries(vault)) {
    expect(committed).toContain(reference);
    expect(committed + stdout).not.toContain(value);
  }
  expect(await validate()).toContain("readable and complete");
  expect(await runImport()).toMatchObject({ exitCode: 0, committed: "", ignored: "" });
});

test("a secrets file and a patch for vals are used where they are", async () => {
  const forVals = (content: object) =>
    stringify(content, (_, member) => {
      const reference = Object.keys(vault).find((each) => vault[each] === member);
      return reference ? `ref+${reference}` : member;
    });
  const { runImport, validate } = repositoryWith(
    { "keys.yaml": forVals(bundle), "patches/global/log.yaml": forVals({ machine: { logging } }) },
    vault,
  );
  const { committed, stderr } = await runImport();
  expect(committed, stderr).toContain("phoebe:secrets: keys.yaml");
  expect(committed).not.toContain("logging");
  expect(await validate()).toContain("readable and complete");
});

test("a field that holds the whole secrets file is used", async () => {
  const { runImport, validate } = repositoryWith(
    { Justfile: "op read op://lab/talos/file > secrets.yaml" },
    { "op://lab/talos/file": stringify(bundle) },
  );
  const { committed, ignored } = await runImport();
  expect(committed).toContain("+op://lab/talos/file");
  expect(ignored).not.toContain("talsecret.yaml");
  expect(await validate()).toContain("readable and complete");
});

test("only a key that differs in 1Password is written, to the ignored file", async () => {
  const stale = { ...vault, "op://lab/talos/trustdinfo.token": "an-earlier-token" };
  const { root, runImport, validate } = repositoryWith({ ".env": dotenv }, stale);
  const { stdout, ignored } = await runImport();
  expect(stdout).toContain("has trustdinfo.token in plain text");
  expect(ignored).toBe("stacks/home/talsecret.yaml");
  expect(readFileSync(join(root, ignored), "utf8")).not.toContain(bundle.certs.os.key);
  expect(await validate()).toContain("readable and complete");
});

test("a second import replaces an earlier plaintext copy with references", async () => {
  const { root, runImport } = repositoryWith({ ".env": dotenv }, vault);
  await runImport("--no-encrypted");
  expect((await runImport()).stdout).toContain("now only refers to 1Password");
  expect(readFileSync(join(root, "stacks/home/talsecret.yaml"), "utf8")).not.toContain(
    bundle.certs.os.key,
  );
});

test("a second import reports a plaintext copy of a whole file that 1Password has", () => {
  const values = new Map([["op://lab/talos/file", stringify(bundle)]]);
  const { notes } = chooseKeyStorage("home", bundle, "stacks/home/talsecret.yaml", values);
  expect(notes).toMatchObject([{ detail: expect.stringContaining("op://lab/talos/file") }]);
});

test("without a login, the import says so once, and writes plain text only if told to", async () => {
  const { root, runImport } = repositoryWith({ "a.sh": dotenv, "b.sh": dotenv });
  expect((await runImport()).stderr).toContain("a.sh, b.sh: 1Password needs a login");
  expect(existsSync(join(root, "stacks"))).toBe(false);
  expect((await runImport("--no-encrypted")).ignored).toContain("talsecret.yaml");
});
