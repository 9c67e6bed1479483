import { inspect } from "node:util";
import { execa } from "execa";
import { beforeEach, describe, expect, test } from "vitest";
import { signIn } from "../../../lib/config/secrets/onepassword.ts";
import { ConfigError } from "../../../lib/util/config-error.ts";
import { oneLine } from "../../../lib/util/lines.ts";
import { packageScript } from "../../../lib/util/paths.ts";
import {
  escapeControls,
  redact,
  redactValues,
  registerCredentials,
  registerPublicValues,
  registerSecrets,
  resetFilter,
} from "../../../lib/util/redact.ts";

beforeEach(resetFilter);

const base64 = (text: string) => Buffer.from(text).toString("base64");

describe("a secret is hidden", () => {
  const secret = 'hunter2 "&" more';

  test.each([
    ["verbatim", secret],
    ["as JSON", JSON.stringify(secret).slice(1, -1)],
    ["in a URL", encodeURIComponent(secret)],
    ["in base64", base64(secret)],
  ])("%s", (_, text) => {
    registerSecrets([secret]);
    expect(redact(`a${text}z`)).toBe("a(redacted)z");
  });

  test.each(["me:", "you:", "them:"])("in base64 together with %j", (user) => {
    registerSecrets([secret]);
    expect(redact(base64(`${user}${secret}!`))).toMatch(/^.{4,8}\(redacted\).{1,6}$/);
  });

  test("decoded and indented, if it is a key in base64", () => {
    const lines = ["-----BEGIN KEY-----", "first-line-of-the-key", "other-line-of-the-key"];
    registerSecrets([base64(lines.join("\n"))]);
    expect(redact(lines.join("\n  "))).toBe("-----BEGIN KEY-----\n  (redacted)\n  (redacted)");
  });

  test("after its lines were joined", () => {
    registerSecrets(["a:\n\n  hunter2\n"]);
    expect(redact("bad value: a:   hunter2")).toBe("bad value: (redacted)");
  });

  test("where it overlaps another", () => {
    registerSecrets(["first-shared", "shared-second"]);
    expect(redact("a first-shared-second z")).toBe("a (redacted) z");
  });

  test("in an error that truncates long values", () => {
    const long = `hunter2${"x".repeat(300)}`;
    registerSecrets([long]);
    const problem = { path: "apps", value: ["public", long], detail: "is invalid" };
    expect(new ConfigError("a", [problem]).message).toContain('["public","(redacted)"]');
  });

  test("if it is a 1Password token that ends with a newline", async () => {
    await signIn({ OP_SERVICE_ACCOUNT_TOKEN: "hunter2\n" }).catch(() => {});
    expect(redact("bad token hunter2")).toBe("bad token (redacted)");
  });
});

describe("a short or common value", () => {
  const values = ["a", "1", '"', ",", "\n", "true", "node", "worker", "controlplane", "10.0.0.1"];

  test("does not garble a message", () => {
    registerSecrets(values);
    const message = 'No node was changed: w1 (10.0.0.11) is a worker, "not" a controlplane.\n';
    expect(redact(message)).toBe(message);
  });

  test.each(['name "admin" is wrong', "username: admin", "USER=admin\n"])(
    "is hidden where it stands as a value: %j",
    (message) => {
      registerSecrets(["admin"]);
      expect(redact(message)).toBe(message.replace("admin", "(redacted)"));
    },
  );

  test("leaves the structure of JSON alone", () => {
    registerSecrets(values);
    const data = { node: "w1", role: "worker", paused: true, count: 1 };
    expect(redactValues(data)).toEqual(data);
  });
});

test("a value that the repository shows is no secret, unless it already was one", () => {
  registerSecrets(["hidden.example"]);
  registerPublicValues(["hidden.example", "home-ops"]);
  registerSecrets(["home-ops"]);
  expect(redact("home-ops at hidden.example")).toBe("home-ops at (redacted)");
});

test.each(["\x1b]52;c;YQ==\x07", "\x1b[1A", "\x1b[8m", "\x1b[30m", "\x9b2K", "a\rb", "\b"])(
  "the terminal escape %j is made visible",
  (text) => expect(escapeControls(text)).not.toMatch(/\p{Cc}/u),
);

test("a color directive, which can crash Pulumi, is escaped", () => {
  const text = "a <{%unknown%}> b";
  expect(escapeControls(text)).not.toContain("<{%");
  expect(JSON.parse(escapeControls(JSON.stringify(text)))).toBe(text);
});

test.each([
  "::error::a",
  "a\n \u00a0\t::add-mask::a",
  "::ERROR file=a::b",
  "\x1b[31m::stop-commands::a",
  "a word that wrapping moves to the start of a line ::error::a",
  "a##[error]b",
  "###[group]a",
  "a ##vso[task.complete]",
])("the CI command in %j is escaped", (text) => {
  const escaped = escapeControls(text);
  expect(escaped).not.toMatch(/::[\w-]+( .*)?::|##\w*\[/);
  expect(escapeControls(escaped)).toBe(escaped);
  expect(JSON.parse(escapeControls(JSON.stringify(text)))).toBe(text);
});

test.each([
  "::1 ::/0 [::]:6443 ::ffff:192.0.2.1 fd00::a and fd00::b",
  "urn:pulumi:home::phoebe::command:local:Command::c1",
  "### [Title](url)",
])("%j is no CI command", (text) => expect(escapeControls(text)).toBe(text));

test("a secret is recognized after a client has put it on one line", () => {
  const [secret, line] = ["ab  cd\r\nef", "a long  line of another secret"];
  registerSecrets([secret, `first\n${line}`]);
  expect(redact(oneLine(`${secret},\n${line}`))).toBe("(redacted), (redacted)");
});

test("the styles of a stack trace are kept", () => {
  const stack = "Error: a\n    at b (/project/node_modules/yaml/index.js:1:1)";
  const text = inspect(Object.assign(new Error("a"), { stack }), { colors: true });
  expect(escapeControls(text)).toBe(text);
});

test("colors, tabs and line breaks are kept", () => {
  const text = "\x1b[31ma\x1b[39m\tb\r\n→\n";
  expect(escapeControls(text)).toBe(text);
});

describe("the environment", () => {
  const value = "canary-1234";

  test.each([
    { PULUMI_ACCESS_TOKEN: value },
    { PULUMI_CONFIG_PASSPHRASE: value },
    { AWS_SECRET_ACCESS_KEY: value },
    { SOPS_AGE_KEY: value },
    { PGPASSWORD: value },
    { OP_SESSION_home: value },
    { npm_config__authToken: value },
    { HTTPS_PROXY: `http://ci:${value.replace("-", "%2D")}@proxy` },
    { PULUMI_BACKEND_URL: `postgres://ci:${value}@db/state` },
  ])("has a credential in %j", (env) => {
    registerCredentials(env);
    expect(redact(`a ${value} z`)).toBe("a (redacted) z");
  });

  test.each([
    { SOPS_AGE_KEY_FILE: value },
    { USE_TOKEN: "true" },
    { AGE_PUBLIC_KEY: value },
    { HOTKEY: value },
    { GOOGLE_CREDENTIALS: process.execPath },
  ])("has none in %j", (env) => {
    registerCredentials(env);
    const text = `it is "${Object.values(env)}"`;
    expect(redact(text)).toBe(text);
  });

  test("does not hide the cluster's name, which the context would reveal as the passphrase", () => {
    registerCredentials({ PULUMI_CONFIG_PASSPHRASE: value });
    registerPublicValues([value]);
    expect(redact(value)).toBe(value);
  });
});

describe("a process that filters its output", () => {
  const run = (code: string) => {
    const setup = `
      import { filterOutput, printJson } from "${packageScript("lib/util/output.ts")}";
      import { registerSecrets } from "${packageScript("lib/util/redact.ts")}";
      filterOutput();
      const secret = process.env.SECRET;
      registerSecrets([secret, "true", "valid"]);`;
    const env = { SECRET: "hunter2", SOPS_AGE_KEY: "AGE-SECRET-KEY-1CANARY" };
    return execa(process.execPath, ["--input-type=module", "--eval", setup + code], {
      env,
      reject: false,
    });
  };

  test("hides the credentials in its environment", async () => {
    expect((await run("console.log(process.env.SOPS_AGE_KEY)")).stdout).toBe("(redacted)");
  });

  test("prints no terminal escapes, also in JSON", async () => {
    const { stdout, stderr } = await run(`
      console.error("a\\x1b[2J\\rb");
      printJson("\\x9b2J");`);
    expect([stderr, stdout]).toEqual(["a\\u001b[2J\\u000db", '"\\u009b2J"']);
  });

  test("hides a secret on both streams, and in the trace of a crash", async () => {
    const { stdout, stderr, exitCode } = await run(`
      console.log(secret);
      process.stderr.write(Buffer.from(secret + "\\n"));
      await Promise.reject(new TypeError(secret));`);
    expect(stdout).toBe("(redacted)");
    expect(stderr).toMatch(/^\(redacted\)\nTypeError: \(redacted\)\n +at /);
    expect(exitCode).toBe(1);
  });

  test("prints valid JSON", async () => {
    const { stdout } = await run("printJson({ error: secret, valid: true }, 2);");
    expect(JSON.parse(stdout)).toEqual({ error: "(redacted)", valid: true });
  });
});
