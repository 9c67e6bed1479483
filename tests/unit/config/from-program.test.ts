/** How the `phoebe` command gets the settings that come from the program. */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { quote, writeScript } from "../../../lab/shell.ts";
import { assertRealHost } from "../../../lib/clients/net/sockets.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import { machinesRecord } from "../../../lib/config/from-program.ts";
import { readSettingsOffline, resolveSettings } from "../../../lib/config/resolve-settings.ts";
import { isPlaceholder } from "../../../lib/util/address.ts";
import { defaultSettings, project, stackFile } from "../../support/project.ts";

const ref = { name: "home", file: "Pulumi.home.yaml" };
const [c1, w1] = defaultSettings.nodes;
const nodes = [c1, { ...w1, address: "from-program" }];
const createProject = () => project({ [ref.file]: stackFile({ nodes, endpoint: "from-program" }) });
const endpoint = "https://203.0.113.8:6443";

/** Resolves the settings with a Pulumi that runs this script. */
function resolveWith(script: string) {
  const bin = project();
  writeScript(join(bin, "pulumi"), [script]);
  vi.stubEnv("PATH", `${bin}:${process.env.PATH}`);
  onTestFinished(() => void vi.unstubAllEnvs());
  return resolveSettings(ref, createProject());
}

/** Returns a script that prints a state with these records. */
function exporting(...records: object[]): string {
  const resources = records.map((each) => ({ type: machinesRecord.type, inputs: each }));
  const json = JSON.stringify({ deployment: { resources } });
  return `[ "$1 $2 $4" = "stack export home" ] && printf %s ${quote(json)}`;
}

test("the values come from the record in Pulumi's state", async () => {
  const machines = [{ hostname: "w1", urn: "urn", address: "203.0.113.2" }];
  const { settings } = await resolveWith(exporting({ format: 1, machines, endpoint }));
  expect(settings).toMatchObject({ endpoint, nodes: [c1, { address: "203.0.113.2" }] });
});

test.each([
  ["no backend", "echo no backend >&2; exit 1", /no backend.*replace each from-program/s],
  ["an empty state", exporting(), /address of w1.*the endpoint.*replace each from-program/s],
  ["a new entry", exporting({ format: 1, machines: [], endpoint }), /address of w1.*up.* first/s],
  ["a newer record", exporting({ format: 2 }), /newer version of phoebe/],
])("with %s, no command gets a placeholder", async (_, script, error) => {
  await expect(resolveWith(script)).rejects.toThrow(error);
});

test("a command without credentials gets placeholders, and says so", () => {
  const { settings, warning } = readSettingsOffline(ref.file, createProject());
  expect(warning).toContain("placeholders for the from-program settings");
  expect(parseCluster(settings).nodes.map((it) => isPlaceholder(it.address))).toEqual([
    false,
    true,
  ]);
});

test("no connection is opened to a placeholder", () => {
  const [, worker] = parseCluster({ ...defaultSettings, nodes }).nodes;
  expect(() => assertRealHost(new URL(`https://${worker?.address}:6443`))).toThrow("not exist yet");
  expect(() => assertRealHost(new URL("https://127.0.0.1:6443"))).not.toThrow();
});
