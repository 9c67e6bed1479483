/** A config is written as its list of keys, such as `a b`. The first key encrypts. */
import { expect, test } from "vitest";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import type { NodeConfigs } from "../../../../lib/rollout/validation/config-edit.ts";
import { checkEncryption } from "../../../../lib/rollout/validation/encryption.ts";

/** `a'` has the name of `a` and another secret. `identity` stands for no encryption. */
function configWith(keys: string): string {
  const providers = keys
    .split(" ")
    .map((key) =>
      key === "identity"
        ? { identity: {} }
        : { secretbox: { keys: [{ name: key[0], secret: btoa(key) }] } },
    );
  const config = { resources: [{ resources: ["secrets"], providers }] };
  return JSON.stringify({ apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config });
}

interface Keys {
  /** Absent for a machine in maintenance mode. */
  readonly from?: string;
  readonly to: string;
  readonly role?: NodeSpec["role"];
  readonly isMember?: boolean;
}

function nodeWith(hostname: string, keys: Keys): NodeConfigs {
  const { from, to, role = "controlplane", isMember = from !== undefined } = keys;
  const config = configWith(to);
  const node = { hostname, role, machineConfig: config, talosVersion: "v1.14.1" } as NodeSpec;
  return { node, active: from && configWith(from), config, isMember, addresses: [] };
}

const keeps = (keys: string): Keys => ({ from: keys, to: keys });
const adds: Keys = { from: "a", to: "a b" };
const switches: Keys = { from: "a b", to: "b a" };
const addsFirst: Keys = { from: "a", to: "b a" };
const [refused, tooEarly, removed] = ["refusal edit", "warning edit", "warning edit"];

test.each<[string, Keys, Keys[], string[]]>([
  ["all nodes add a second key", adds, [adds], []],
  ["one node adds a second key", adds, [keeps("a")], []],
  ["all nodes switch to their second key", switches, [switches], []],
  ["a node writes with a key that another lacks", addsFirst, [keeps("a")], [refused]],
  ["only the last other node lacks that key", addsFirst, [keeps("a b"), keeps("a")], [refused]],
  ["a node lacks the key with which another writes", adds, [keeps("c a")], [refused]],
  ["a new node lacks that key", { to: "a" }, [keeps("b a")], [refused]],
  ["a new node has the key's name with another secret", { to: "a'" }, [keeps("a")], [refused]],
  [
    "a node that has not joined keeps wrong keys",
    { ...keeps("b"), isMember: false },
    [keeps("a")],
    [refused],
  ],
  ["an edit leaves keys alone that already differ", keeps("b"), [keeps("a")], []],
  ["a worker has other keys", { ...addsFirst, role: "worker" }, [keeps("a")], []],
  ["only a worker lacks the new key", addsFirst, [{ ...keeps("a"), role: "worker" }], []],
  ["all nodes write with a new key at once", addsFirst, [addsFirst, addsFirst], [tooEarly]],
  ["the other node has not joined yet", addsFirst, [{ ...addsFirst, isMember: false }], []],
  ["an old key is removed", { from: "b a", to: "b" }, [keeps("b")], [removed]],
  ["identity is removed", { from: "a identity", to: "a" }, [keeps("a")], ["warning undefined"]],
])("%s", (_, own, others, expected) => {
  const peers = others.map((keys, index) => nodeWith(`c${index + 2}`, keys));
  const findings = checkEncryption({ ...nodeWith("c1", own), peers });
  expect(findings.map(({ severity, remedies }) => `${severity} ${remedies[0]?.action}`)).toEqual(
    expected,
  );
});
