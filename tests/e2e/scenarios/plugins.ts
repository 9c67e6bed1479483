/**
 * The behavior of Pulumi's command and Kubernetes plugins that phoebe relies on. It tests the
 * official plugins if they can be downloaded, or else the lab's substitutes.
 */
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { type Lab, step } from "../lab.ts";

const chart = {
  "Chart.yaml": "apiVersion: v2\nname: simple\nversion: 1.2.3\n",
  "templates/object.yaml": `{{ if .Values.unbound }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: unbound }
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: none
  resources: { requests: { storage: 1Gi } }
{{ else }}
apiVersion: v1
kind: ConfigMap
metadata: { name: {{ .Release.Name }} }
data: { greeting: {{ .Values.greeting | quote }} }
{{ end }}
`,
};

const program = (resources: string) => `import { readFileSync } from "node:fs";
import { Command } from "@pulumi/command/local/command.js";
import { Provider } from "@pulumi/kubernetes/provider.js";
import { ConfigMap } from "@pulumi/kubernetes/core/v1/configMap.js";
import { Namespace } from "@pulumi/kubernetes/core/v1/namespace.js";
import { Release } from "@pulumi/kubernetes/helm/v3/release.js";
const provider = new Provider("provider", {
  kubeconfig: readFileSync(process.env.KUBECONFIG, "utf8"),
  clusterIdentifier: "one",
  upsertExistingObjects: true,
  enableSecretMutable: true,
  enableConfigMapMutable: true,
});
const options = { provider, retainOnDelete: true };
${resources}`;

/** Returns the source code that declares a resource. */
const resource = (type: string, name: string, args: object) =>
  `new ${type}("${name}", ${JSON.stringify(args)}, options);`;

const configMap = (data: object, annotations = {}) =>
  resource("ConfigMap", "map", {
    metadata: { name: "map", namespace: "plug", annotations },
    data,
  }) + resource("Namespace", "plug", { metadata: { name: "plug" } });
const forcedConfigMap = configMap({ a: "2" }, { "pulumi.com/patchForce": "true" });

const release = (values: object, timeout = 0) =>
  resource("Release", "r", {
    name: "r",
    namespace: "plug",
    chart: "./simple.tgz",
    version: "1.2.3",
    timeout,
    values,
  });

/** Runs a Pulumi program of its own in the lab's cluster, in the namespace `plug`. */
export async function exercisePlugins(lab: Lab): Promise<void> {
  const folder = join(lab.folder, "program");
  mkdirSync(join(folder, "simple/templates"), { recursive: true });
  for (const [file, text] of Object.entries(chart))
    writeFileSync(join(folder, "simple", file), text);
  execFileSync("tar", ["-czf", "simple.tgz", "simple"], { cwd: folder });
  writeFileSync(
    join(folder, "Pulumi.yaml"),
    "name: program\nruntime: { name: nodejs, options: { typescript: false } }\n",
  );
  writeFileSync(
    join(folder, "package.json"),
    '{ "name": "program", "type": "module", "main": "index.ts" }\n',
  );
  // Run this folder's program and stack instead of the lab's.
  const options = {
    cwd: folder,
    env: {
      PULUMI_OPTION_STACK: "",
      PULUMI_OPTION_CONFIG_FILE: "",
      PULUMI_LANGUAGE_NODEJS_RUN_PATH: "",
    },
  };
  const pulumi = async (...args: string[]) =>
    lab.spawn("pulumi", [...args, "--non-interactive", "--color=never"], options);
  /** Runs `pulumi up` with these resources, and returns "<exit code>: <output>". */
  const up = async (resources: string) => {
    writeFileSync(join(folder, "index.ts"), program(resources));
    const { exitCode, all } = await pulumi("up", "--yes", "--skip-preview");
    return `${exitCode}: ${all}`;
  };
  expect((await pulumi("stack", "init", "program")).exitCode).toBe(0);
  const dataOf = (name: string, key: string) =>
    lab.kubectl("get", "configmap", name, "--namespace=plug", `--output=jsonpath={.data.${key}}`);

  await step("a command receives its previous output, and is quoted when it fails", async () => {
    const command = (line: string) =>
      `new Command("one", { create: "echo first", update: ${JSON.stringify(line)} });`;
    expect(await up(command("true"))).toMatch(/^0: /);
    expect(await up(command("echo again after $PULUMI_COMMAND_STDOUT; exit 3"))).toMatch(
      /exit status 3: running "echo again .*":\s+again after first/,
    );
  });

  await step("an object waits for its namespace, and a conflict needs patchForce", async () => {
    expect(await up(configMap({ a: "1" }))).toMatch(/^0: /);
    await lab.kubectl(
      "patch",
      "configmap",
      "map",
      "--namespace=plug",
      "--patch",
      '{"data":{"a":"foreign"}}',
      "--field-manager=other-tool",
    );
    expect(await up(configMap({ a: "2" }))).toMatch(/conflict/);
    expect(await dataOf("map", "a")).toBe("foreign");
    expect(await up(forcedConfigMap)).toMatch(/^0: /);
    expect(await dataOf("map", "a")).toBe("2");
  });

  await step("a failed release stays in the state, and the next run fixes it", async () => {
    const failed = await up(forcedConfigMap + release({ unbound: true }, 2));
    expect(failed).toMatch(/^(?!0: )/);
    expect((await pulumi("stack", "--show-urns")).all, failed).toContain("Release::r");
    expect(await up(forcedConfigMap + release({ greeting: "hello" }))).toMatch(/^0: /);
    expect(await dataOf("r", "greeting")).toBe("hello");
  });

  await step("a refresh reverts a release's values despite ignoreChanges", async () => {
    const chart = join(folder, "simple.tgz");
    await lab.run("helm", "upgrade", "r", chart, "--namespace=plug", "--set=greeting=outside");
    await pulumi("refresh", "--yes", "--skip-preview");
    const ignoring = release({ greeting: "hello" }).replace(
      "options",
      '{ ...options, ignoreChanges: ["values"] }',
    );
    expect(await up(forcedConfigMap + ignoring)).toMatch(/^0: /);
    expect(await dataOf("r", "greeting")).toBe("hello");
  });

  await step("a refresh detects a deleted object", async () => {
    await lab.kubectl("delete", "configmap", "map", "--namespace=plug");
    expect((await pulumi("refresh", "--yes", "--skip-preview")).all).toMatch(/1 deleted/);
  });
}
