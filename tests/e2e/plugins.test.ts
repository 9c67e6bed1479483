/** What the project asks of Pulumi's plugins. The official ones answer alike: they are here where they can be downloaded. */
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";

const chart = {
  "Chart.yaml": "apiVersion: v2\nname: simple\nversion: 1.2.3\n",
  "templates/object.yaml": `{{ if .Values.endless }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: endless }
spec: { accessModes: [ReadWriteOnce], storageClassName: none, resources: { requests: { storage: 1Gi } } }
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
const settings = { clusterIdentifier: "one", upsertExistingObjects: true, enableSecretMutable: true, enableConfigMapMutable: true };
const provider = new Provider("provider", { kubeconfig: readFileSync(process.env.KUBECONFIG, "utf8"), ...settings });
const options = { provider, retainOnDelete: true };
${resources}`;

test("commands, objects and releases", async () => {
  const lab = await Lab.start("plugins", {
    ...{
      endpoint: "https://10.154.0.11:6443",
      nodes: nodes("plug", "10.154.0", 1),
      allowSchedulingOnControlPlanes: true,
    },
  });
  await lab.up();
  await lab.writeCredentials();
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
  const options = { cwd: folder, env: { PULUMI_OPTION_STACK: "", PULUMI_OPTION_CONFIG_FILE: "" } };
  const pulumi = async (...args: string[]) =>
    lab.spawn("pulumi", [...args, "--non-interactive", "--color=never"], options);
  const up = async (resources: string) => {
    writeFileSync(join(folder, "index.ts"), program(resources));
    const { exitCode, all } = await pulumi("up", "--yes", "--skip-preview");
    return `${exitCode}: ${all}`;
  };
  expect((await pulumi("stack", "init", "program")).exitCode).toBe(0);
  const dataOf = (name: string, key: string) =>
    lab.kubectl("get", "configmap", name, "--namespace=plug", `--output=jsonpath={.data.${key}}`);

  await step("a command is told what it printed before, and shown when it fails", async () => {
    const run = (line: string) =>
      `new Command("one", { create: "echo first", update: ${JSON.stringify(line)} });`;
    expect(await up(run("true"))).toMatch(/^0: /);
    expect(await up(run("echo again after $PULUMI_COMMAND_STDOUT; exit 3"))).toMatch(
      /exit status 3: running "echo again .*":\s+again after first/,
    );
  });

  const map = (data: object, annotations = {}) =>
    `new ConfigMap("map", { metadata: { name: "map", namespace: "plug", annotations: ${JSON.stringify(annotations)} }, data: ${JSON.stringify(data)} }, options);
     new Namespace("plug", { metadata: { name: "plug" } }, options);`;
  await step(
    "an object waits for its namespace, and takes a foreign field over only when it is told to",
    async () => {
      expect(await up(map({ a: "1" }))).toMatch(/^0: /);
      await lab.kubectl(
        "patch",
        "configmap",
        "map",
        "--namespace=plug",
        "--patch",
        '{"data":{"a":"foreign"}}',
        "--field-manager=somebody",
      );
      expect(await up(map({ a: "2" }))).toMatch(/conflict/);
      expect(await dataOf("map", "a")).toBe("foreign");
      expect(await up(map({ a: "2" }, { "pulumi.com/patchForce": "true" }))).toMatch(/^0: /);
      expect(await dataOf("map", "a")).toBe("2");
    },
  );

  const release = (values: object, timeout = 0) =>
    `new Release("r", { name: "r", namespace: "plug", chart: "./simple.tgz", version: "1.2.3", timeout: ${timeout}, values: ${JSON.stringify(values)} }, options);`;
  await step("a release that fails stays in the state, and the next run mends it", async () => {
    const kept = map({ a: "2" }, { "pulumi.com/patchForce": "true" });
    const failed = await up(kept + release({ endless: true }, 2));
    expect(failed).toMatch(/^(?!0: )/);
    expect((await pulumi("stack", "--show-urns")).all, failed).toContain("Release::r");
    expect(await up(kept + release({ greeting: "hello" }))).toMatch(/^0: /);
    expect(await dataOf("r", "greeting")).toBe("hello");
  });

  await step("a refresh reverts a release's values despite ignoreChanges", async () => {
    const chart = join(folder, "simple.tgz");
    await lab.run("helm", "upgrade", "r", chart, "--namespace=plug", "--set=greeting=outside");
    await pulumi("refresh", "--yes", "--skip-preview");
    const kept = map({ a: "2" }, { "pulumi.com/patchForce": "true" });
    const ignoring = release({ greeting: "hello" }).replace(
      "options",
      '{ ...options, ignoreChanges: ["values"] }',
    );
    expect(await up(kept + ignoring)).toMatch(/^0: /);
    expect(await dataOf("r", "greeting")).toBe("hello");
  });

  await step("a refresh notices what is gone", async () => {
    await lab.kubectl("delete", "configmap", "map", "--namespace=plug");
    expect((await pulumi("refresh", "--yes", "--skip-preview")).all).toMatch(/1 deleted/);
  });
  rmSync(join(root, ".charts/plugins"), { recursive: true, force: true });
});
