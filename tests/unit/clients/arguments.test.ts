import { describe, expect, test } from "vitest";
import { argv } from "../../../lib/clients/arguments.ts";
import { pullChart, renderChart } from "../../../lib/clients/helm/charts.ts";
import { Helm } from "../../../lib/clients/helm/install.ts";
import { Kubernetes } from "../../../lib/clients/kubernetes/client.ts";
import { Talosctl } from "../../../lib/clients/talos/talosctl.ts";

const option = "--post-renderer=sh";
const refusal = `"${option}" cannot be passed to a program`;

test("only the template is split, and fragments are inserted", () => {
  const flags = [argv`--wait`, false as const, [argv`--set=${"-a b"}`]];
  expect(argv`install ${"a b"} ${""} ${undefined} ${flags} --timeout=${5}s -`).toEqual([
    "install",
    "a b",
    "",
    "--wait",
    "--set=-a b",
    "--timeout=5s",
    "-",
  ]);
});

test.each([
  ["alone", () => argv`template ${option}`],
  ["after an option", () => argv`--image ${option}`],
  ["at the start of a word", () => argv`pull ${""}${option}`],
  ["in a list that parsed input has in place of a text", () => argv`a ${[option] as never}`],
])("a value cannot be an option %s", (_, build) => {
  expect(build).toThrow(refusal);
});

test("a value cannot name an option", () => {
  expect(() => argv`--${"post-renderer"}=sh`).toThrow("cannot contain a value");
});

describe("no option is passed in place of", () => {
  const credentials = { ca: "", crt: "", key: "" };
  const release = { namespace: "a", name: option, chart: "a.tgz", values: {} };
  const talos = new Talosctl(credentials);
  const address = "127.77.0.9";

  test.each<[string, () => Promise<unknown>]>([
    [
      "a release to render",
      () => renderChart({ ...release, kubernetesVersion: "v1.36.0", apiVersions: [] }),
    ],
    [
      "a release to roll back",
      () => new Helm(`https://${address}`, credentials).rollBack(release, 1),
    ],
    [
      "a chart",
      () => pullChart({ repository: `http://${address}`, chart: option, version: "1.0.0" }),
    ],
    ["a node to drain", () => new Kubernetes(address, credentials).drain(option, 1)],
    ["an image", () => talos.pullImage(address, { reference: option, namespace: "cri" })],
    ["a volume's path", () => talos.listFiles(address, option)],
  ])("%s", (_, call) => expect(call()).rejects.toThrow(refusal));
});
