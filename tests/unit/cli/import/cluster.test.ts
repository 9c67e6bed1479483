import { expect, test } from "vitest";
import { type ClusterReader, readCluster } from "../../../../cli/import/cluster.ts";
import { UserError } from "../../../../lib/util/errors.ts";

const vip = "10.0.0.8";
const liarAddress = "10.0.0.66";
const hostnames: Record<string, string> = {
  [vip]: "c1",
  "10.0.0.1": "c1",
  "10.0.0.2": "c2",
  "fd00::3": "w3",
};

const node = (name: string, ...addresses: string[]) => ({
  metadata: { name },
  status: { addresses: addresses.map((address) => ({ address })) },
});

/** A cluster without discovery, in which only etcd lists c2, and only Kubernetes lists w3. */
function cluster(objects: Record<string, object | undefined> = {}): ClusterReader {
  const api: typeof objects = {
    "/api/v1/nodes": {
      items: [node("c1", vip, "10.0.0.1"), node("w3.lan", "10.9.9.9", "fd00::3")],
    },
    "/api/v1/pods": { items: [] },
    ...objects,
  };
  const find = async <T>(path: string) => api[path.replace(/\?.*/, "")] as T | undefined;
  const unreachable = () => Promise.reject(new UserError("unreachable"));
  return {
    async readNode(address) {
      const hostname = hostnames[address] ?? (await unreachable());
      const type = hostname.startsWith("c") ? "controlplane" : "worker";
      const text = `machine: { type: ${type} }\n---\nkind: Layer2VIPConfig\nname: ${vip}\n`;
      return { source: address, address, hostname, text, hasStagedConfig: false };
    },
    etcdMembers: async () => [{ hostname: "c2", address: "10.0.0.2" }],
    discoveredMembers: async () => [],
    kubernetes: () => ({
      find,
      get: async <T>(path: string) => (await find<T>(path)) ?? unreachable(),
    }),
  };
}

test.each(["10.0.0.1", vip])("from %s, every node is found at its own address", async (address) => {
  const { configs } = await readCluster(cluster(), [address]);
  expect(configs.map((config) => config.address)).toEqual(["10.0.0.1", "10.0.0.2", "fd00::3"]);
});

test("the error lists every node that cannot be reached at its address", async () => {
  const items = [node("w4", "10.0.0.4"), node("w5", "10.0.0.2")];
  await expect(readCluster(cluster({ "/api/v1/nodes": { items } }), ["10.0.0.1"])).rejects.toThrow(
    /w4 is in the cluster.*w5 .*10.0.0.2 is c2/s,
  );
});

/** Adds a worker at 10.0.0.66 that reports this hostname and config. */
function withLiar(reader: ClusterReader, hostname: string, text: string): ClusterReader {
  const liar = {
    source: liarAddress,
    address: liarAddress,
    hostname,
    text,
    hasStagedConfig: false,
  };
  return {
    ...reader,
    readNode: async (address) => (address === liarAddress ? liar : reader.readNode(address)),
  };
}

test.each([[["10.0.0.1"]], [["10.0.0.1", liarAddress]]])(
  "from %j, a worker with the name of an etcd member does not hide that member",
  async (addresses) => {
    const nodes = { "/api/v1/nodes": { items: [node("c2.a", liarAddress)] } };
    const reader = withLiar(cluster(nodes), "c2", "machine: { type: worker }");
    const { configs } = await readCluster(reader, addresses);
    expect(configs).toContainEqual(expect.objectContaining({ address: "10.0.0.2" }));
  },
);

test("a listed worker that claims the control plane's role is not asked for the nodes", async () => {
  const reader = withLiar(cluster(), "w6", "machine: { type: controlplane, ca: { key: own } }");
  await expect(readCluster(reader, [liarAddress, vip])).rejects.toThrow(
    /10.0.0.66 and 10.0.0.8 .* different keys/,
  );
});

test("a hostname from cluster discovery cannot add a line to the error", async () => {
  const discoveredMembers = async () => [{ hostname: "a\nrun this", addresses: [] }];
  await expect(readCluster({ ...cluster(), discoveredMembers }, [vip])).rejects.toThrow(
    '"a\\nrun this" is in the cluster',
  );
});

test("without the Kubernetes API, node discovery must be skipped with --only", async () => {
  const reader = cluster({ "/api/v1/nodes": undefined });
  await expect(readCluster(reader, ["10.0.0.1"])).rejects.toThrow("add --only");
  expect(await readCluster(reader, ["10.0.0.1"], { only: true })).toMatchObject({
    configs: [{ hostname: "c1" }],
    notes: [{ path: "--only" }],
  });
});

test("the notes list the objects of the tuppr upgrade controller", async () => {
  const group = "tuppr.home-operations.com";
  const reader = cluster({
    [`/apis/${group}`]: { preferredVersion: { groupVersion: `${group}/v1alpha1` } },
    [`/apis/${group}/v1alpha1/talosupgrades`]: { items: [{ metadata: { name: "a" } }] },
    [`/apis/${group}/v1alpha1/kubernetesupgrades`]: { items: [{ metadata: { name: "b" } }] },
  });
  const { notes } = await readCluster(reader, ["10.0.0.1"]);
  expect(notes.map(({ path }) => path)).toEqual(["TalosUpgrade a", "KubernetesUpgrade b"]);
});
