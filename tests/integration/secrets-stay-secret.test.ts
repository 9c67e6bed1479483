/**
 * Guarantee 8, with generated patches. Every source of secrets holds a marker. Each position of a
 * patch in turn (a value, a key or a name) gets a reference or a placeholder. The stack is then
 * loaded and planned, and no output or file may have any part of a marker.
 */
import { chmodSync, globSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { stringify } from "yaml";
import { formatComment } from "../../cli/ci/comment.ts";
import { log, throwForPulumi } from "../../components/program/log.ts";
import { reportPlan } from "../../components/program/report.ts";
import { writeScript } from "../../lab/shell.ts";
import { openStack, readStack } from "../../lib/config/load.ts";
import { generateSecrets } from "../../lib/config/machines/generate.ts";
import { resolveSettings } from "../../lib/config/resolve-settings.ts";
import { type Bundle, bundleValues, isPublicValue } from "../../lib/config/secrets/bundle.ts";
import { declare } from "../../lib/rollout/declare.ts";
import { formatPlan } from "../../lib/rollout/format/plan.ts";
import type { Declared } from "../../lib/rollout/model/declared.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import type { Observed } from "../../lib/rollout/observe/observe.ts";
import { plan } from "../../lib/rollout/plan/plan.ts";
import { createJournal } from "../../lib/rollout/progress/journal.ts";
import { initialProgress } from "../../lib/rollout/progress/state.ts";
import { UserError } from "../../lib/util/errors.ts";
import { quoteScalar } from "../../lib/util/quote.ts";
import { resetFilter } from "../../lib/util/redact.ts";
import { replaceScalars, scalarsIn } from "../../lib/util/yaml-scalars.ts";
import { pulumiShowingConfig, sopsDecrypting } from "../support/fake-programs.ts";
import { defaultSettings, project, stackFile } from "../support/project.ts";
import { sourcesOf } from "../unit/rollout/plan/plans.ts";

const markers = {
  onePassword: "zq7-1password-4kx9w2.example",
  sops: "zq7-sops-8mv3c5t1b6.example",
  secure: "zq7-secure-5hd2n8p4.example",
};
const encrypted = "ENC[AES256_GCM,data:a,iv:b,tag:c,type:str]";

vi.mock("../../lib/config/secrets/onepassword.ts", () => ({
  readReferences: async (references: string[]) =>
    new Map(references.map((reference) => [reference, { value: markers.onePassword }])),
}));

/** Between them, these reach the plan's changes, warnings and refusals, and talosctl's errors. */
const patches = [
  "{apiVersion: v1alpha1, kind: RegistryTLSConfig, name: a.example, insecureSkipVerify: true}",
  "{apiVersion: v1alpha1, kind: RegistryAuthConfig, name: a.example, username: a, password: b}",
  "machine: {nodeLabels: {a: b}, nodeAnnotations: {c: d}, certSANs: [e], env: {A_TOKEN: f}}",
  "machine: {files: [{op: create, path: /var/a, content: b}]}",
  "cluster: {network: {dnsDomain: a.local, podSubnets: [10.9.0.0/16]}}",
];

let bundle: Bundle;
/** The cluster's state without a patch. */
let unpatched: Declared;
/** The texts that prove a leak: each part of a marker or a bundle's secret, plain or in base64. */
let evidence: string[];
const privateKeysOf = (values: Bundle) =>
  bundleValues(values).filter(([key]) => !isPublicValue(key));

beforeAll(async () => {
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home", true);
  bundle = await generateSecrets("v1.6");
  // The start of a key only says what kind of key it is.
  const texts = privateKeysOf(bundle).map(([key, value]) =>
    key.startsWith("certs.") ? (atob(value).split("\n")[1]?.slice(24, 48) ?? "") : value,
  );
  evidence = [...Object.values(markers), ...texts]
    .flatMap((text) => [text, ...[0, 1, 2].map((skip) => btoa(text.slice(skip)).slice(0, -4))])
    .flatMap((text) => text.match(/.{7}/g) ?? [])
    .filter((part) => /\d/.test(part) || /[a-z][A-Z]/.test(part));
});

beforeEach(resetFilter);

/** Creates a project whose Pulumi and SOPS decrypt to the markers. */
function projectWith(patch: string): string {
  const nodes = defaultSettings.nodes.slice(0, 1);
  const root = project({
    "Pulumi.home.yaml": stackFile({ nodes, apps: [], endpoint: { secure: "v1:a:b" } }),
    "patches/global/time.yaml": patch,
    "talsecret.yaml": stringify(bundle),
  });
  chmodSync(join(root, "talsecret.yaml"), 0o600);

  const settings = {
    ...defaultSettings,
    nodes,
    apps: [],
    endpoint: `https://${markers.secure}:6443`,
  };
  const config = Object.entries(settings).map(([key, value]) => [
    `phoebe:${key}`,
    {
      value: typeof value === "string" ? value : JSON.stringify(value),
      secret: key === "endpoint",
    },
  ]);
  const decrypted = patch.replace(quoteScalar(encrypted), markers.sops);
  writeScript(join(root, "bin/pulumi"), [
    pulumiShowingConfig(JSON.stringify(Object.fromEntries(config))),
  ]);
  writeScript(join(root, "bin/sops"), [sopsDecrypting("patches/global/time.yaml", decrypted)]);
  vi.stubEnv("PATH", `${join(root, "bin")}:${process.env.PATH}`);
  onTestFinished(() => void vi.unstubAllEnvs());
  return root;
}

async function load(root: string): Promise<Declared> {
  const file = "Pulumi.home.yaml";
  const { settings } = await resolveSettings({ name: "home", file }, root);
  const stack = await openStack(root, await readStack(root, file, settings), { charts: false });
  for (const warning of stack.warnings) log("warn", warning);
  return declare(stack);
}

/** A cluster that runs a declaration. */
function running({ nodes }: Declared): Observed {
  const states = nodes.map(({ hostname, machineConfig: active, talosVersion, schematicId }) => {
    const state = { state: "configured", talosVersion, schematicId, active, persisted: active };
    return [hostname, state];
  });
  return {
    nodes: new Map(states as never),
    api: { state: "ready", address: "127.0.0.1", nodes: [] },
  };
}

/** Previews adding and removing the patch, and returns all that was printed or written. */
async function outputsOf(patch: string): Promise<string> {
  unpatched ??= await load(projectWith("machine: {}"));
  resetFilter();
  const root = projectWith(patch);
  const sources = new Set(filesIn(root));
  const printed: string[] = [];
  for (const level of ["log", "warn"] as const)
    vi.spyOn(console, level).mockImplementation((text) => printed.push(text));
  onTestFinished(() => void vi.restoreAllMocks());

  const start = { command: "up", operator: "ada", startedAt: 0, nodes: [] };
  const journal = createJournal(root, "home", { ...start, cluster: initialProgress("pending") });
  const orFail = (work: () => Promise<unknown>) =>
    work()
      .catch((error) => {
        expect(error).toBeInstanceOf(UserError);
        journal.log(error.message);
        throwForPulumi(error);
      })
      .catch((error) => {
        if (!(error instanceof pulumi.RunError)) throw error;
        printed.push(String(error.stack));
      });
  const report = (name: string, planned: Plan) =>
    orFail(async () => {
      const file = join(root, `${name}.json`);
      vi.stubEnv("PHOEBE_SAVE_PLAN", file);
      journal.log(formatPlan(planned).join("\n"));
      reportPlan(planned);
      printed.push(formatComment({ "plan.json": readFileSync(file, "utf8") }));
    });

  // With a node in Pulumi's state, a plan shows old values, and relies on the output filter.
  const planWithState = (declared: Declared, observed: Observed) => {
    const { nodes, kubernetesVersion } = declared;
    const record = nodes.map((node) => ({
      input: { kind: "apply", node, kubernetesVersion } as const,
    }));
    return plan({ ...sourcesOf(declared, observed), record });
  };

  await orFail(async () => {
    const patched = await load(root);
    await report("adding", planWithState(patched, running(unpatched)));
    await report("removing", planWithState(unpatched, running(patched)));
    // A change of the endpoint makes the plan quote the `secure:` value.
    const moved = JSON.parse(JSON.stringify(patched).replaceAll(markers.secure, "old.example"));
    await report("moving", planWithState(patched, running(moved)));
    // Without Pulumi's state, nothing tells a later run that the removed value was a secret.
    resetFilter();
    await load(projectWith("machine: {}"));
    const { actions } = plan(sourcesOf(unpatched, running(patched))).work;
    printed.push(JSON.stringify(actions));
  });
  const written = filesIn(root).filter((file) => !sources.has(file));
  return [...printed, ...written.map((file) => readFileSync(file, "utf8"))].join("\n");
}

const filesIn = (root: string) =>
  globSync(["**", ".*/**"].map((pattern) => join(root, pattern))).filter((path) =>
    statSync(path).isFile(),
  );

const references = ["op://vault/item/field", encrypted];
const placeholders = [
  "<certs.os.key>",
  "<trustdinfo.token>",
  "<certs.k8s.key, PEM>",
  "<secrets.bootstraptoken>",
  "<cluster.secret>",
];

/** Every position gets a reference and a placeholder. Which ones it gets changes in rotation. */
const cases = patches
  .flatMap((patch) => scalarsIn(patch).map((_, position) => ({ patch, position })))
  .flatMap(({ patch, position }, index) =>
    [references, placeholders].map((texts) => {
      let current = 0;
      const text = texts[index % texts.length];
      return replaceScalars(patch, () => (current++ === position ? text : undefined));
    }),
  );

describe("no output reveals a secret", () => {
  test.each(cases)("with %s", async (patch) => {
    const output = await outputsOf(patch);
    expect(output).toContain("up started by ada");
    expect(
      evidence.filter((part) => output.includes(part)),
      output,
    ).toEqual([]);
  });
});

test("the outputs do quote the positions, so the cases above could fail", async () => {
  const output = await outputsOf(patches[0]?.replace("a.example", markers.sops) ?? "");
  expect(evidence.some((part) => output.includes(part))).toBe(true);
});

test.each([
  ["Helm values", "apps/kube-system/cilium/values.yaml", (text: string) => text],
  [
    "a ConfigMap, in base64",
    "apps/default/manifests/a.yaml",
    (text: string) =>
      stringify({
        apiVersion: "v1",
        kind: "ConfigMap",
        metadata: { name: "a" },
        binaryData: { a: btoa(text) },
      }),
  ],
])("the secrets file is refused as %s, which Pulumi would show", async (_, file, toContent) => {
  const root = project({
    "talsecret.yaml": stringify(bundle),
    [file]: toContent(stringify(bundle)),
  });
  const stack = await readStack(root, "Pulumi.home.yaml", defaultSettings);
  await expect(openStack(root, stack, { charts: false })).rejects.toThrow("[secret-in-apps]");
});
