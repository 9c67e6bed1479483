/** What was not readable in git is not readable after an import, and a clone still works. */
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { writeScript } from "../../../../lab/shell.ts";
import { secretsOf } from "../../../../lib/setup/import/read.ts";
import { onePasswordEnvironment } from "../../../support/onepassword-service.ts";
import { git } from "../../../support/project.ts";
import { encrypt, type Key, newKey, sopsName, sopsWith } from "../../../support/sops.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import { doc, installer, nodeConfig } from "../../setup/import/helpers.ts";

const vpn = doc("ExtensionServiceConfig", {
  name: "vpn",
  environment: ["PEER=vpn.hidden.example"],
});
// Talos takes no reference for a duration.
const watchdog = doc("WatchdogTimerConfig", { device: "/dev/watchdog0", timeout: "3m30.5s" });
const config = await nodeConfig(
  "c1",
  "v1.13",
  {
    machine: {
      install: { image: installer() },
      certSANs: ["k8s.hidden.example", "203.0.113.77", "public.example"],
      nodeLabels: { account: "123456789012" },
    },
  },
  doc("HostnameConfig", { hostname: "c1.lan.example" }),
  doc("RegistryAuthConfig", { name: "hub.hidden.example", username: "hidden-user", password: "x" }),
  vpn,
  watchdog,
);
const bundle = await secretsOf(config.text);
// By default, SOPS also encrypts the kind of a patch.
const variables = {
  DOMAIN: "hidden.example",
  IP: "203.0.113.77",
  USER: "hidden-user",
  ACCOUNT: 123456789012,
  kind: "RegistryAuthConfig",
};
const anyVariable = /hidden|203\.0\.113|123456789012/;
const [owner, colleague, robot] = [newKey(), newKey(), newKey()];

/** Creates a repository with these files, in which only the owner's key is at hand. */
function repositoryWith(files: Record<string, string>, env: Record<string, string> = {}) {
  const { root, run, runIn } = cliProject(
    {
      "Pulumi.home.yaml": undefined,
      "talsecret.yaml": undefined,
      "patches/global/time.yaml": undefined,
      "c1.yaml": config.text,
      ".gitignore": "c1.yaml\ntalenv.yaml\nprivate*\n",
      ...files,
    },
    { sops: sopsWith(owner) },
    env,
  );
  git(root, "init", "--quiet");
  return {
    root,
    run,
    async runImport(...options: string[]) {
      const result = await run("import", "c1.yaml", "--address", "c1=192.0.2.11", ...options);
      git(root, "add", "--all");
      const committed = git(root, "diff", "--cached", "--", "stacks", "Pulumi.home.yaml");
      git(root, "commit", "--allow-empty", "--message", "Import");
      return { ...result, committed, isWritten: existsSync(join(root, "stacks")) };
    },
    validateClone(key: Key) {
      const clone = join(root, `private-${key.recipient}`);
      git(root, "clone", ".", clone);
      writeScript(join(root, "bin/sops"), [sopsWith(key)]);
      return runIn(clone, "validate", "--secrets");
    },
  };
}

describe(`with ${sopsName}`, () => {
  const talsecret = () => ({ "talsecret.sops.yaml": encrypt(bundle, [owner, colleague, robot]) });

  test("the values of talenv.sops.yaml stay in git, encrypted for the same keys", async () => {
    const { runImport, validateClone } = repositoryWith({
      ...talsecret(),
      "talenv.sops.yaml": encrypt(variables, [owner, colleague]),
      ".sops.yaml": `creation_rules: [{ age: ${robot.recipient}, encrypted_regex: ^data$ }]`,
    });
    const { stdout, stderr, committed } = await runImport();
    expect(stdout, stderr).toContain("0 differences");
    expect(stdout).not.toContain("Back up");
    expect(committed).not.toMatch(anyVariable);
    expect(await runImport()).toMatchObject({ exitCode: 0, committed: "" });
    expect((await validateClone(colleague)).stdout).toContain("readable and complete");
    expect((await validateClone(robot)).stdout).toContain("stacks/home/patch-secrets.sops.yaml: ");
  });

  test("only the encrypted values of topf.yaml are hidden", async () => {
    const topf = encrypt({ data: variables, other: "public.example" }, [owner], "^data$");
    const { committed } = await repositoryWith({ "topf.yaml": topf }).runImport();
    expect(committed).toContain("public.example");
    expect(committed).not.toMatch(anyVariable);
  });

  test("an encrypted patch that no file refers to stays secret", async () => {
    const files = { "talconfig.yaml.j2": "", "extra/vpn.yaml": encrypt(vpn, [owner]) };
    const { committed } = await repositoryWith(files).runImport();
    expect(committed).toContain("ExtensionServiceConfig");
    expect(committed).not.toContain("vpn.hidden");
  });

  test.each([".talos/vpn.yaml", "extra/vpn.json"])("the patch %s stays secret", async (path) => {
    const text = encrypt(vpn, [owner]);
    const { root, runImport } = repositoryWith({
      ...talsecret(),
      "talconfig.yaml": `patches: ["@./${path}"]`,
      [path]: path.endsWith(".json") ? JSON.stringify(parse(text)) : text,
    });
    git(root, "add", "--all");
    const { stdout, stderr, committed } = await runImport();
    expect(committed, stderr).toContain("ExtensionServiceConfig");
    expect(committed).not.toContain("vpn.hidden");
    expect(stdout).not.toContain("Back up");
  });

  test("a SOPS patch in phoebe's layout is used where it is", async () => {
    const { runImport, validateClone } = repositoryWith({
      ...talsecret(),
      "patches/global/vpn.yaml": encrypt(vpn, [owner], "^environment$"),
    });
    const { stdout, committed } = await runImport();
    expect(stdout).not.toContain("No longer read");
    expect(committed).not.toContain("ExtensionServiceConfig");
    expect((await validateClone(owner)).stdout).toContain("readable and complete");
  });

  test("ignored values stay out of git, and a clone reports the missing file", async () => {
    const { root, runImport, validateClone } = repositoryWith({
      ...talsecret(),
      "talenv.yaml": JSON.stringify(variables),
    });
    const { stdout, committed } = await runImport();
    const file = "stacks/home/patch-secrets.json";
    expect(committed).not.toMatch(anyVariable);
    expect(readFileSync(join(root, file), "utf8")).toContain("hidden-user");
    expect(stdout).toContain(`Back up ${file}`);
    expect((await validateClone(owner)).stdout).toContain(`${file} is missing`);
  });

  test("the values that talconfig.yaml takes from an ignored .env stay out of git", async () => {
    const { stdout, stderr, committed } = await repositoryWith({
      ".gitignore": "c1.yaml\n.env\n",
      "talconfig.yaml": "additionalMachineCertSans: [$HOME_IP, public.example]",
      ".env": "HOME_IP=203.0.113.77\n",
    }).runImport();
    expect(stdout, stderr).toContain("0 differences");
    expect(committed).toContain("public.example");
    expect(committed).not.toContain("203.0.113.77");
  });

  test("the import lists a value that it cannot hide, and a file that git would miss", async () => {
    const { stdout } = await repositoryWith({
      ".gitignore": "c1.yaml\n*-secrets.*\n",
      "talenv.sops.yaml": encrypt({ ...variables, LAN: "lan.example" }, [owner]),
    }).runImport();
    expect(stdout).toMatch(/nodes\/c1\/\w+.yaml:\d+: has a value in plain text/);
    expect(stdout).toContain("patch-secrets.sops.yaml: is needed in every clone");
  });

  test("a file that cannot be decrypted stops the import, without --no-encrypted", async () => {
    const { runImport } = repositoryWith({ "talenv.sops.yaml": encrypt(variables, [robot]) });
    const refused = await runImport();
    expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
    expect(refused.stderr).toMatch(/talenv.sops.yaml: Failed to get.*--no-encrypted/s);
    expect(await runImport("--no-encrypted")).toMatchObject({ exitCode: 0, isWritten: true });
  });

  test("a file that cannot be decrypted stops the import, even if another can be", async () => {
    const refused = await repositoryWith({
      "patches/global/vpn.yaml": encrypt(vpn, [owner]),
      "talenv.sops.yaml": encrypt(variables, [robot]),
    }).runImport();
    expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
    expect(refused.stderr).toContain("talenv.sops.yaml: Failed to get");
    expect(refused.stderr).not.toContain("vpn.yaml");
  });
});

/** A `talconfig.yaml` with private values of its own, and in an inline patch. */
const privateTalconfig = JSON.stringify({
  additionalMachineCertSans: ["k8s.hidden.example", "203.0.113.77"],
  patches: [JSON.stringify(vpn), JSON.stringify(watchdog)],
});

test.each(["talconfig.yaml", "private/talconfig.yaml"])(
  "the values of an ignored %s stay out of git",
  async (path) => {
    const { stdout, stderr, committed } = await repositoryWith({
      ".gitignore": "c1.yaml\ntalconfig.yaml\n",
      [path]: privateTalconfig,
    }).runImport();
    expect(stdout, stderr).toContain("0 differences");
    expect(committed).toContain("public.example");
    expect(committed).not.toMatch(/(k8s|vpn)\.hidden|203\.0\.113/);
  },
);

test.each([
  ["talconfig.yaml", privateTalconfig],
  ["talenv.yaml", "DOMAIN: hidden.example"],
  ["patches/global/vpn.yaml", stringify(vpn)],
  ["extra/vpn.yaml", stringify(vpn)],
])("the values of a %s that git-crypt protects stay out of git", async (path, text) => {
  const { root, runImport } = repositoryWith({
    ".gitignore": "c1.yaml\n",
    ".gitattributes": `/${path} filter=git-crypt\n`,
    [path]: text,
  });
  git(root, "config", "filter.git-crypt.clean", "cksum");
  git(root, "add", "--all");
  const { stdout, stderr, committed } = await runImport();
  expect(stdout, stderr).toContain("0 differences");
  expect(committed).toContain("ExtensionServiceConfig");
  expect(committed).not.toContain("vpn.hidden");
});

test("a file that git-crypt has locked stops the import", async () => {
  const { root, runImport } = repositoryWith({ ".gitignore": "c1.yaml\n" });
  writeFileSync(join(root, "talenv.yaml"), Buffer.from("\0GITCRYPT\0\xff", "latin1"));
  git(root, "add", "--all");
  const refused = await runImport();
  expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
  expect(refused.stderr).toContain("git-crypt unlock");
});

test.each([
  "talenv.sops.yaml",
  "talenv.yaml",
  "talenv.yaml.optpl",
  "vpn.yaml",
  "patches",
  "patches/global",
  "patches/global/vpn.yaml",
])("a broken link at %s stops the import", async (path) => {
  const { root, runImport } = repositoryWith({ "talconfig.yaml": 'patches: ["@./vpn.yaml"]' });
  mkdirSync(dirname(join(root, path)), { recursive: true });
  symlinkSync("missing", join(root, path));
  const refused = await runImport();
  expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
  expect(refused.stderr).toContain(`  ${path}: is a broken link`);
  expect(await runImport("--no-encrypted")).toMatchObject({ exitCode: 0, isWritten: true });
});

test("a link to itself counts as broken", async () => {
  const { root, runImport } = repositoryWith({ "talconfig.yaml": "patches: []" });
  symlinkSync("talenv.sops.yaml", join(root, "talenv.sops.yaml"));
  expect((await runImport()).stderr).toContain("talenv.sops.yaml: is a broken link");
});

test.each(["patches/global/vpn.yaml", "../elsewhere/vpn.sops.yaml"])(
  "the import stops if talconfig.yaml names the missing patch %s",
  async (path) => {
    const refused = await repositoryWith({ "talconfig.yaml": `patches: ["@${path}"]` }).runImport();
    expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
    expect(refused.stderr).toContain(`  ${path}: is missing`);
  },
);

test("a patch is not missing if it is commented out, generated, or named with a variable", async () => {
  const { stderr, exitCode } = await repositoryWith({
    "talconfig.yaml": 'patches: ["@./a.yaml", "@./$SITE.yaml"] # "@./old.yaml"',
    "a.yaml.j2": "machine: {}",
    "talenv.sops.yaml": "# No variables yet.\n",
  }).runImport();
  expect(exitCode, stderr).toBe(0);
});

test("a talenv.sops.yaml that has lost its metadata stops the import", async () => {
  const refused = await repositoryWith({
    "talenv.sops.yaml": "DOMAIN: hidden.example",
  }).runImport();
  expect(refused).toMatchObject({ exitCode: 1, isWritten: false });
  expect(refused.stderr).toContain("  talenv.sops.yaml: ");
});

test.each([
  ["private", true],
  ["shared", false],
])("the values behind a link to the folder %s are hidden: %s", async (folder, isHidden) => {
  const { root, runImport } = repositoryWith({ [`${folder}/vpn.yaml`]: JSON.stringify(vpn) });
  mkdirSync(join(root, "patches"), { recursive: true });
  symlinkSync(`../${folder}`, join(root, "patches/site"));
  git(root, "add", "--all");
  const { stderr, exitCode, committed } = await runImport();
  expect(exitCode, stderr).toBe(0);
  expect(committed.includes("vpn.hidden")).toBe(!isHidden);
});

test("an ignored patch stays out of git, even behind a link", async () => {
  const { root, runImport } = repositoryWith({
    "private/site.yaml":
      "# A private remark.\nmachine: { nodeLabels: { account: '123456789012' } }",
    "patches/global/private.yaml": JSON.stringify(vpn),
  });
  symlinkSync("../../private/site.yaml", join(root, "patches/global/site.yaml"));
  const { stdout, stderr, committed } = await runImport();
  expect(stdout, stderr).toContain("patches/: was copied");
  expect(committed).not.toMatch(/remark|123456789012|vpn\.hidden/);
});

describe("a template's values from 1Password", () => {
  const login = onePasswordEnvironment({
    "op://Home Lab/talos/user": "hidden-user",
    "op://lab/talos/domain": "hidden.example",
  });
  const template =
    "USER: {{ op://Home Lab/talos/user }}\nDOMAIN: op://lab/talos/domain # op://a/b/c";

  test.each(["talenv.yaml.optpl", "talconfig.yaml.optpl", "patches/global/a.yaml.tpl"])(
    "stay out of git, and keep the references of %s",
    async (path) => {
      const { runImport, run } = repositoryWith({ [path]: template }, login);
      const { stdout, stderr, committed } = await runImport();
      expect(stdout, stderr).toContain("0 differences");
      expect(committed).toContain("username: op://Home Lab/talos/user");
      expect(committed).not.toContain("hidden");
      expect((await run("validate", "--secrets")).stdout).toContain("readable and complete");
    },
  );

  test("stop an import that has no login", async () => {
    const { stderr, isWritten } = await repositoryWith({
      "talenv.yaml.optpl": template,
    }).runImport();
    expect(stderr).toContain("talenv.yaml.optpl: 1Password needs a login");
    expect(isWritten).toBe(false);
  });
});
